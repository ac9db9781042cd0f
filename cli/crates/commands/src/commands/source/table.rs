//! The table of `source ls`.

use jiff::Timestamp;
use wharfie_api_types::x::source::SourceView;
use wharfie_model::commit::short_commit;
use wharfie_output::{self as output, Table};

pub(super) fn render(sources: &[SourceView], now: Timestamp) -> String {
    let mut table = Table::new(10, &["NAME", "REPOSITORY", "REF", "COMMIT", "STATUS"]);
    for source in sources {
        let deployed = source.status.deployed.as_deref();
        table.row(vec![
            source.name.clone(),
            source.spec.url.clone(),
            source.spec.reference.clone(),
            deployed.map_or("-", short_commit).to_owned(),
            status(source, now),
        ]);
    }
    table.render()
}

/// Lists everything that applies, such as `paused; drifted: service web was stopped`.
fn status(source: &SourceView, now: Timestamp) -> String {
    let status = &source.status;
    let mut parts = Vec::from_iter(source.is_paused.then(|| "paused".to_owned()));
    match (&status.fetch_error, &status.running, &status.last) {
        (Some(reason), ..) => parts.push(format!("cannot sync: {reason}")),
        (None, Some(running), _) => {
            parts.push(format!("deploying {}", short_commit(&running.commit)))
        }
        (None, None, Some(last)) => {
            let seconds = i64::try_from(last.at.as_nanos() / 1_000_000_000).unwrap_or(i64::MAX);
            parts.push(match &last.error {
                Some(reason) => format!("{} failed: {reason}", short_commit(&last.commit)),
                None => format!("deployed {} ago", output::age(seconds, now).to_lowercase()),
            });
        }
        (None, None, None) if source.is_paused => {}
        (None, None, None) => parts.push("fetching".to_owned()),
    }
    let skipped = status.skipped.as_deref().map(short_commit);
    parts.extend(skipped.map(|commit| format!("{commit} changes none of its paths")));
    parts.extend(source.drift.iter().map(|drift| format!("drifted: {drift}")));
    parts.join("; ")
}
