//! Resolves `schedule` in `x-wharfie`: the times at which a service runs, instead of running
//! continuously.
//!
//! ```text
//! x-wharfie: {schedule: "0 3 * * *", timezone: Europe/Berlin, overlap: queue, missed: skip}
//! ```

use std::sync::Arc;

use wharfie_model::schedule::{self, MissedTimes, Overlap, Schedule};
use wharfie_syntax::diagnostic::Span;
use wharfie_syntax::suggest::nearest;

use super::Resolver;
use crate::cron;
use crate::document::Node;
use crate::lint::{Allowances, Rule};

const OVERLAPS: [(&str, Overlap); 3] = [
    ("skip", Overlap::Skip),
    ("queue", Overlap::Queue),
    ("replace", Overlap::Replace),
];
const MISSED: [(&str, MissedTimes); 2] = [("run", MissedTimes::Run), ("skip", MissedTimes::Skip)];

impl Resolver<'_> {
    pub(super) fn schedule(&mut self, service: &Node) -> Option<Arc<Schedule>> {
        let settings = service.get(Allowances::KEY)?;
        let Some(node) = settings.get("schedule") else {
            for key in ["timezone", "overlap", "missed"] {
                if let Some(node) = settings.get(key) {
                    let title = format!("`{key}` has no effect without `schedule`");
                    let help = "for example, add `schedule: \"0 3 * * *\"`";
                    self.problems.error(node.span, title).set_help(help);
                }
            }
            return None;
        };
        let text = node.as_str().unwrap_or_default();
        let times = match cron::parse(text) {
            Ok(times) => Some(times),
            Err(mistake) => {
                let written = self.problems.text(node.span).find(text);
                let span = written.map_or(node.span, |start| part(node.span, start, &mistake));
                let diagnostic = self.problems.error(span, mistake.title);
                diagnostic.set_help(mistake.help);
                None
            }
        };
        let time_zone = self.time_zone(settings);
        let overlap = self.choice(settings, "overlap", &OVERLAPS);
        let missed = self.choice(settings, "missed", &MISSED);
        Some(Arc::new(Schedule {
            text: text.to_owned(),
            times: times?,
            time_zone: time_zone?,
            overlap,
            missed,
        }))
    }

    fn time_zone(&mut self, settings: &Node) -> Option<String> {
        let Some(node) = settings.get("timezone") else {
            return Some("UTC".to_owned());
        };
        let text = node.as_str().unwrap_or_default();
        let name = schedule::time_zone_name(text);
        if name.is_none() {
            let names = schedule::time_zone_names();
            let title = format!("unknown time zone `{text}`");
            let diagnostic = self.problems.error(node.span, title);
            match nearest(text, names.iter().map(String::as_str)) {
                Some(similar) => diagnostic.suggest(similar),
                None => diagnostic.set_help("for example, write `Europe/Berlin` or `UTC`"),
            };
        }
        name
    }

    /// Parses one of a fixed set of keywords. Returns the default after an error.
    fn choice<T: Copy + Default>(
        &mut self,
        settings: &Node,
        key: &str,
        words: &[(&'static str, T)],
    ) -> T {
        let Some(node) = settings.get(key) else {
            return T::default();
        };
        let text = node.as_str().unwrap_or_default();
        if let Some((_, value)) = words.iter().find(|(word, _)| *word == text) {
            return *value;
        }
        let names: Vec<String> = words.iter().map(|(word, _)| format!("`{word}`")).collect();
        let title = format!("`{key}` cannot be `{text}`");
        let help = format!("write {}", names.join(" or "));
        self.problems.error(node.span, title).set_help(help);
        T::default()
    }

    /// Reports dependencies on scheduled services, which are never waited for.
    pub(super) fn check_awaited_schedules(&mut self, name: &str, service: &Node) {
        let services = self.model.get("services");
        let has_schedule = |other: &str| {
            let settings = services.and_then(|services| services.get(other)?.get(Allowances::KEY));
            settings.is_some_and(|settings| settings.get("schedule").is_some())
        };
        let dependencies = service.get("depends_on").into_iter();
        for (other, entry) in dependencies.flat_map(Node::entries) {
            if has_schedule(other) {
                let title = format!(
                    "service `{name}` does not wait for `{other}`, which runs on a schedule"
                );
                self.problems
                    .warn(Rule::NoEffect, entry.key, title)
                    .set_help(format!("remove `{other}` from `depends_on`"));
            }
        }
    }
}

/// Returns the span of the part of a value that an error refers to. The expression begins at offset
/// `start` in the value, which may be quoted.
fn part(value: Span, start: usize, mistake: &cron::Mistake) -> Span {
    let offset = |at: usize| {
        let at = u32::try_from(start + at).unwrap_or(u32::MAX);
        value.start.saturating_add(at).min(value.end)
    };
    Span {
        file: value.file,
        start: offset(mistake.range.start),
        end: offset(mistake.range.end),
    }
}
