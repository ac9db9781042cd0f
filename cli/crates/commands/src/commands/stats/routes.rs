//! `stats --routes`: the requests of each route, on all nodes together.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use serde::Serialize;
use wharfie_api_types::x::ingress::{IngressRequests, RouteRequests};
use wharfie_client::Client;
use wharfie_model::canary::Share;
use wharfie_model::sorted_json;
use wharfie_output as output;
use wharfie_output::Table;
use wharfie_syntax::value::format_duration;

use super::{CLEAR_SCREEN, CommandResult, StatsOptions};

const PATH: &str = "/x/ingress/requests";
const INTERVAL: Duration = Duration::from_secs(1);
/// Column titles for templates.
const TITLES: [(&str, &str); 1] = [("Rate", "REQ/S")];

/// The fields that `--format` can print.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    route: String,
    service: String,
    /// Requests per second since the previous table. The other figures are totals.
    rate: String,
    requests: String,
    errors: String,
    p50: String,
    p95: String,
}

/// Prints a table every second, or once.
pub(super) async fn show(
    client: &Client,
    project: &str,
    services: &[String],
    options: &StatsOptions,
) -> CommandResult {
    let mut before: IngressRequests = client.get(PATH).await?;
    loop {
        let started = Instant::now();
        tokio::time::sleep(INTERVAL).await;
        let now: IngressRequests = client.get(PATH).await?;
        let rows: Vec<Row> = (now.routes.iter())
            .filter(|it| it.stack == project)
            .filter(|it| services.is_empty() || services.contains(&it.service))
            .map(|route| row(route, &before, started.elapsed()))
            .collect();
        if !options.no_stream && output::stdout_is_terminal() {
            output::raw_stdout(CLEAR_SCREEN.as_bytes());
        }
        for node in &now.silent_nodes {
            output::note(format!(
                "warning: node {node} is not responding: its requests are missing"
            ));
        }
        let objects = || rows.iter().map(sorted_json::to_value).collect();
        let text = (options.format).titled_text(&TITLES, objects, || table(&rows))?;
        output::raw_stdout(text.as_bytes());
        if options.no_stream {
            return Ok(ExitCode::SUCCESS);
        }
        before = now;
    }
}

fn row(route: &RouteRequests, before: &IngressRequests, elapsed: Duration) -> Row {
    let known = (before.routes.iter()).find(|it| {
        it.route == route.route && it.stack == route.stack && it.service == route.service
    });
    let new = (route.requests).saturating_sub(known.map_or(0, |known| known.requests));
    let error_rate = Share::of(route.errors, route.requests);
    Row {
        route: route.route.clone(),
        service: route.service.clone(),
        rate: format!("{:.1}", new as f64 / elapsed.as_secs_f64()),
        requests: route.requests.to_string(),
        errors: format!("{} ({error_rate})", route.errors),
        p50: quantile(&route.by_duration, &before.duration_bounds, 0.5),
        p95: quantile(&route.by_duration, &before.duration_bounds, 0.95),
    }
}

/// Returns the bucket of a quantile: `<25ms`, or `>10s` for the last one.
fn quantile(counts: &[u64], bounds: &[f64], fraction: f64) -> String {
    let mut left = fraction * counts.iter().map(|count| *count as f64).sum::<f64>();
    let text =
        |seconds: &f64| format_duration(Duration::from_millis((seconds * 1e3).round() as u64));
    for (bound, count) in bounds.iter().zip(counts) {
        left -= *count as f64;
        if left <= 0.0 {
            return format!("<{}", text(bound));
        }
    }
    format!(">{}", bounds.last().map(text).unwrap_or_default())
}

fn table(rows: &[Row]) -> String {
    let titles = [
        "ROUTE", "SERVICE", "REQ/S", "REQUESTS", "ERRORS", "P50", "P95",
    ];
    let mut table = Table::new(10, &titles);
    for row in rows {
        let cells = [
            &row.route,
            &row.service,
            &row.rate,
            &row.requests,
            &row.errors,
            &row.p50,
            &row.p95,
        ];
        table.row(cells.map(String::clone).to_vec());
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quantile_is_shown_as_the_bound_of_its_bucket() {
        let shown = |fraction| quantile(&[50, 40, 10], &[0.005, 2.5], fraction);
        assert_eq!([0.5, 0.6, 0.95].map(shown), ["<5ms", "<2.5s", ">2.5s"]);
    }
}
