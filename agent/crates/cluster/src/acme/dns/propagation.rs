//! Waits until the authoritative servers of a zone have a record. A CA may ask any of them, and asks
//! only once. Recursive servers are not asked, since they would cache the record's absence.

use std::time::Duration;

use futures::future::join_all;
use hickory_proto::rr::{Name, RData, RecordType};
use tokio::time::{Instant, sleep};

use super::error::DnsError;
use super::exchange;
use super::resolver::NameServer;

const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Present,
    Missing,
    Unreachable,
}

pub(super) async fn wait(
    servers: &[NameServer],
    name: &Name,
    value: &str,
    limit: Duration,
) -> Result<(), DnsError> {
    let deadline = Instant::now() + limit;
    loop {
        let mut questions = Vec::new();
        for server in servers {
            questions.push(ask(server, name, value));
        }
        let answers = join_all(questions).await;
        let is_late = Instant::now() >= deadline;
        let has_all = answers.iter().all(|answer| *answer == Answer::Present);
        if has_all || is_late && combine(&answers) == Answer::Present {
            return Ok(());
        }
        if is_late {
            return Err(DnsError::NotPropagated {
                name: name.to_ascii(),
                servers: describe(servers, &answers),
            });
        }
        sleep(INTERVAL).await;
    }
}

async fn ask(server: &NameServer, name: &Name, value: &str) -> Answer {
    let mut queries = Vec::new();
    for address in &server.addresses {
        queries.push(exchange::query(*address, name, RecordType::TXT));
    }
    let responses = join_all(queries).await;
    let has_value = |data: &RData| matches!(data, RData::TXT(text) if text.txt_data.concat::<u8>() == value.as_bytes());
    let answers = responses.iter().map(|response| match response {
        Ok(records) if records.iter().any(has_value) => Answer::Present,
        Ok(_) => Answer::Missing,
        Err(_) => Answer::Unreachable,
    });
    combine(&answers.collect::<Vec<_>>())
}

/// Returns the worst answer that a CA can get. It tries another address if one does not respond.
fn combine(answers: &[Answer]) -> Answer {
    let mut order = [Answer::Missing, Answer::Present].into_iter();
    let found = order.find(|answer| answers.contains(answer));
    found.unwrap_or(Answer::Unreachable)
}

fn describe(servers: &[NameServer], answers: &[Answer]) -> String {
    let problem = |(server, answer): (&NameServer, &Answer)| match answer {
        Answer::Present => None,
        Answer::Missing => Some(format!("{} does not have it", server.name)),
        Answer::Unreachable => Some(format!("{} does not answer", server.name)),
    };
    let problems: Vec<String> = servers.iter().zip(answers).filter_map(problem).collect();
    problems.join(", ")
}

#[cfg(test)]
mod tests {
    use super::Answer::{Missing, Present, Unreachable};
    use super::combine;

    #[test]
    fn a_server_without_the_record_counts_and_a_dead_one_does_not() {
        assert_eq!(combine(&[Present, Missing]), Missing);
        assert_eq!(combine(&[Unreachable, Present]), Present);
        assert_eq!(combine(&[Unreachable]), Unreachable);
        assert_eq!(combine(&[]), Unreachable);
    }
}
