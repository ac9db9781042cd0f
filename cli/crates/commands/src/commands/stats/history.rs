//! `stats --since`: resource usage over the past hours, one row per container.
//!
//! The usage of a replaced container is attributed to its successor of the same name. Containers
//! that no longer exist also get a row.

use std::process::ExitCode;

use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;
use wharfie_api_types::x::history::{ContainerSeries, HistoryAnswer, Point};
use wharfie_client::{Client, url};
use wharfie_model::sorted_json;
use wharfie_output as output;
use wharfie_output::template::RowFormat;
use wharfie_output::{Table, binary_size, decimal_size};

use super::CommandResult;
use super::usage::percent;
use crate::error::CliError;
use crate::log::parse_time;

/// The width of the graph, in characters.
const GRAPH_COLUMNS: u64 = 24;
const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// Column titles for templates.
const TITLES: [(&str, &str); 5] = [
    ("CPUPerc", "CPU %"),
    ("CPUMax", "CPU MAX"),
    ("MemMax", "MEM MAX"),
    ("NetIO", "NET I/O"),
    ("BlockIO", "BLOCK I/O"),
];

/// Prints the history of the named services, or of all the project's services if none is named.
pub(super) async fn show(
    client: &Client,
    project: &str,
    services: &[String],
    since: &str,
    format: &RowFormat,
) -> CommandResult {
    let now = Timestamp::now();
    let from = parse_time(since, now)?.as_second();
    let seconds = u64::try_from(now.as_second() - from).unwrap_or(0);
    let step = seconds.div_ceil(GRAPH_COLUMNS).max(1);
    let (from_text, step_text) = (from.to_string(), step.to_string());
    let mut query = vec![
        ("since", from_text.as_str()),
        ("step", &step_text),
        ("stack", project),
    ];
    query.extend(services.iter().map(|name| ("service", name.as_str())));
    let answer: HistoryAnswer = client.get(&url("/x/history", &query)).await?;
    for node in &answer.silent_nodes {
        output::note(format!(
            "warning: node {node} is not responding: the history of its containers is missing"
        ));
    }
    let graph = Graph {
        since: u64::try_from(from).unwrap_or(0),
        step: answer.step,
    };
    let rows: Vec<Row> = (answer.nodes.iter())
        .flat_map(|node| {
            let containers = node.series.containers.iter();
            containers.map(|container| Row::of(&node.name, container, &graph))
        })
        .collect();
    if rows.is_empty() {
        let text =
            format!("no container of project \"{project}\" has usage history for that period");
        let hint = "Nodes keep 24 hours of history and take a sample every 15 seconds. A container that has run for less time may have no samples.";
        return Err(CliError::new(text).hint(hint));
    }
    let has_several_nodes = answer.nodes.len() + answer.silent_nodes.len() > 1;
    let objects = || rows.iter().map(object).collect();
    let text = format.titled_text(&TITLES, objects, || table(&rows, has_several_nodes))?;
    output::result(text);
    Ok(ExitCode::SUCCESS)
}

struct Row {
    name: String,
    service: String,
    node: String,
    cpu: String,
    highest_cpu: String,
    memory: String,
    network: String,
    blocks: String,
    graph: String,
}

impl Row {
    fn of(node: &str, container: &ContainerSeries, graph: &Graph) -> Self {
        let total = &container.total;
        let pair = |a: u64, b: u64| format!("{} / {}", decimal_size(a), decimal_size(b));
        Self {
            name: container.name.clone(),
            service: container.service.clone(),
            node: node.to_owned(),
            cpu: cpu_percent(total.cpu_millis),
            highest_cpu: cpu_percent(container.highest_cpu_millis),
            memory: binary_size(total.memory),
            network: pair(total.received, total.sent),
            blocks: pair(total.read, total.written),
            graph: graph.draw(&container.points),
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "two digits are shown")]
fn cpu_percent(millis: u64) -> String {
    percent(millis as f64 / 1000.0)
}

fn table(rows: &[Row], has_several_nodes: bool) -> String {
    let mut titles = vec!["NAME"];
    titles.extend(has_several_nodes.then_some("NODE"));
    titles.extend(TITLES.map(|(_, title)| title));
    titles.push("CPU OVER TIME");
    let mut table = Table::new(10, &titles);
    for row in rows {
        let mut cells = vec![row.name.clone()];
        cells.extend(has_several_nodes.then(|| row.node.clone()));
        cells.extend([
            row.cpu.clone(),
            row.highest_cpu.clone(),
            row.memory.clone(),
            row.network.clone(),
            row.blocks.clone(),
            row.graph.clone(),
        ]);
        table.row(cells);
    }
    table.render()
}

/// The fields of a container's past usage that `--format` can print.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct HistoryFields<'a> {
    name: &'a str,
    service: &'a str,
    node: &'a str,
    #[serde(rename = "CPUPerc")]
    cpu_perc: &'a str,
    #[serde(rename = "CPUMax")]
    cpu_max: &'a str,
    mem_max: &'a str,
    #[serde(rename = "NetIO")]
    net_io: &'a str,
    #[serde(rename = "BlockIO")]
    block_io: &'a str,
}

fn object(row: &Row) -> Value {
    sorted_json::to_value(&HistoryFields {
        name: &row.name,
        service: &row.service,
        node: &row.node,
        cpu_perc: &row.cpu,
        cpu_max: &row.highest_cpu,
        mem_max: &row.memory,
        net_io: &row.network,
        block_io: &row.blocks,
    })
}

/// A bar graph with one bar per time step since a start time. A step in which the container was not
/// running is a space.
struct Graph {
    /// Seconds since the epoch.
    since: u64,
    step: u64,
}

impl Graph {
    /// Draws the graph, scaled to this container's peak value.
    fn draw(&self, points: &[Point]) -> String {
        let highest = points.iter().map(|Point(_, usage)| usage.cpu_millis).max();
        let highest = highest.unwrap_or(0).max(1);
        let mut graph = String::new();
        for Point(end, usage) in points {
            let column = end.saturating_sub(self.since) / self.step.max(1);
            let column = usize::try_from(column.min(GRAPH_COLUMNS)).unwrap_or(0);
            while graph.chars().count() + 1 < column {
                graph.push(' ');
            }
            let level = usage.cpu_millis * (BARS.len() as u64 - 1) / highest;
            let level = usize::try_from(level).unwrap_or(0);
            graph.extend(BARS.get(level));
        }
        graph
    }
}
