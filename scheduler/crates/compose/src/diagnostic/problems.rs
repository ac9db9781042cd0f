//! Collects diagnostics while the files are loaded, and filters and sorts them at the end.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use wharfie_model::quantity::plural;
use wharfie_syntax::diagnostic::{Diagnostic, Location, Severity, SourceText, Span};

use super::origin::Origins;
use super::owner::Owner;
use crate::document::Node;
use crate::lint::{Allowances, Lints, Rule};
use crate::options::Purpose;

/// The diagnostics of a run, and the source files that they refer to.
#[derive(Debug, Default)]
pub(crate) struct Problems {
    purpose: Purpose,
    sources: Vec<Arc<SourceText>>,
    reports: Vec<Report>,
    /// Rules that `x-wharfie` allows.
    allowances: Allowances,
    /// Values after interpolation, by the span of the text with the variables.
    interpolated: BTreeMap<Span, String>,
    /// The first unset variable in each string that has one.
    unset: BTreeMap<Span, String>,
    origins: Origins,
    /// The service or resource that is being loaded.
    owner: Option<Owner>,
    /// Strings whose required variables have no value, with the error reported for each.
    unresolved: BTreeMap<String, Diagnostic>,
}

#[derive(Debug)]
struct Report {
    diagnostic: Diagnostic,
    /// The service or resource that the diagnostic is limited to. Commands that do not need the owner
    /// ignore the diagnostic.
    owner: Option<Owner>,
}

impl Problems {
    pub(crate) fn new(purpose: Purpose) -> Self {
        Self {
            purpose,
            ..Self::default()
        }
    }

    pub(crate) fn purpose(&self) -> Purpose {
        self.purpose
    }

    /// Returns whether unsupported attributes are errors.
    pub(crate) fn is_to_run(&self) -> bool {
        matches!(self.purpose, Purpose::Check | Purpose::Run)
    }

    /// Adds the text of a file, and returns the file's number for spans.
    pub(crate) fn add_source(&mut self, path: &Path, text: &str) -> u32 {
        self.sources.push(Arc::new(SourceText {
            path: path.to_owned(),
            text: text.to_owned(),
        }));
        u32::try_from(self.sources.len() - 1).unwrap_or(u32::MAX)
    }

    /// Returns the number of files added so far, which is also the index of the next file.
    pub(crate) fn source_count(&self) -> u32 {
        u32::try_from(self.sources.len()).unwrap_or(u32::MAX)
    }

    /// Returns the path of the file that a span refers to.
    pub(crate) fn path(&self, span: Span) -> Option<&Path> {
        let source = self.sources.get(usize::try_from(span.file).ok()?)?;
        Some(&source.path)
    }

    /// Records the `include` that refers to a file.
    pub(crate) fn add_include(&mut self, file: u32, reference: Span) {
        self.origins.add_include(file, reference);
    }

    /// Records the `extends` of service `by` that refers to a service's body.
    pub(crate) fn add_extends(&mut self, body: Span, reference: Span, by: &str) {
        self.origins.add_extends(body, reference, by);
    }

    /// Records the rules that a document allows with `x-wharfie`.
    pub(crate) fn add_allowances(&mut self, document: &Node) {
        self.allowances.collect(document);
    }

    /// Records the interpolated value of a string; diagnostics show it next to the source text.
    pub(crate) fn add_interpolated(&mut self, span: Span, value: &str) {
        self.interpolated.insert(span, value.to_owned());
    }

    /// Records that an unset variable in a string expanded to an empty string.
    pub(crate) fn add_unset(&mut self, span: Span, name: &str) {
        self.unset.entry(span).or_insert_with(|| name.to_owned());
    }

    /// Sets the owner of the diagnostics that follow.
    pub(crate) fn set_owner(&mut self, owner: Option<Owner>) {
        self.owner = owner;
    }

    /// Records a string that keeps its `${…}` because a required variable has no value. The error
    /// must be the last one reported.
    pub(crate) fn add_unresolved(&mut self, text: &str) {
        if let Some(last) = self.reports.last() {
            self.unresolved
                .insert(text.to_owned(), last.diagnostic.clone());
        }
    }

    /// Returns whether the string could not be interpolated, which leaves its value unknown.
    pub(crate) fn is_unresolved(&self, text: &str) -> bool {
        !self.unresolved.is_empty() && self.unresolved.contains_key(text)
    }

    /// Repeats the error of an unresolved string for the current owner, which may have inherited
    /// the string from another service through an alias or `extends`.
    pub(crate) fn repeat_unresolved(&mut self, text: &str) {
        if let Some(error) = self.unresolved.get(text) {
            self.push(self.owner.clone(), error.clone());
        }
    }

    /// Repeats a service's unset-variable errors for the current owner, which is based on that
    /// service and would otherwise silently lack the invalid values.
    pub(crate) fn inherit_unset_errors(&mut self, service: &str) {
        let base = Owner::new("services", service);
        let is_unset = |location: &Location| self.unset.contains_key(&location.span);
        let by_span: BTreeMap<Span, Diagnostic> = self
            .reports
            .iter()
            .filter(|report| report.owner == base && report.diagnostic.severity == Severity::Error)
            .filter_map(|Report { diagnostic, .. }| {
                let location = diagnostic.location.as_ref().filter(|at| is_unset(at))?;
                Some((location.span, diagnostic.clone()))
            })
            .collect();
        for error in by_span.into_values() {
            self.push(self.owner.clone(), error);
        }
    }

    /// Drops the diagnostics whose owner is not needed.
    pub(crate) fn retain_owners(&mut self, is_needed: &dyn Fn(&Owner) -> bool) {
        self.reports
            .retain(|report| report.owner.as_ref().is_none_or(is_needed));
    }

    pub(crate) fn error(&mut self, span: Span, title: impl Into<String>) -> &mut Diagnostic {
        let location = self.location(span);
        // Other services may not need the variable. `config` still fails, as it does in Docker
        // Compose.
        let is_limited = self.purpose != Purpose::Show && self.unset.contains_key(&span);
        let owner = self
            .owner
            .clone()
            .filter(|owner| is_limited && owner.is_service());
        self.push(
            owner,
            Diagnostic::new(Severity::Error, None, location, title.into()),
        )
    }

    pub(crate) fn warn(
        &mut self,
        rule: Rule,
        span: Span,
        title: impl Into<String>,
    ) -> &mut Diagnostic {
        let location = self.location(span);
        let owner = self.owner.clone();
        self.push(
            owner,
            Diagnostic::new(Severity::Warning, Some(rule.name()), location, title.into()),
        )
    }

    /// Reports an error that matters only to commands that need the current owner.
    pub(crate) fn error_for_owner(
        &mut self,
        span: Span,
        title: impl Into<String>,
    ) -> &mut Diagnostic {
        let error = Diagnostic::new(Severity::Error, None, self.location(span), title.into());
        self.push(self.owner.clone(), error)
    }

    /// Reports something that is valid but cannot be run: only a warning if the project is just shown.
    pub(crate) fn unsupported(&mut self, span: Span, title: impl Into<String>) -> &mut Diagnostic {
        match self.purpose {
            Purpose::Name | Purpose::Show | Purpose::Images => {
                self.warn(Rule::NoEffect, span, title)
            }
            Purpose::Check | Purpose::Run => {
                self.error_for_owner(span, title).set_code("unsupported")
            }
        }
    }

    /// Reports an error that has no location in a file.
    pub(crate) fn error_without_location(&mut self, title: impl Into<String>) -> &mut Diagnostic {
        self.push(
            None,
            Diagnostic::new(Severity::Error, None, None, title.into()),
        )
    }

    /// Adds a second location to the diagnostic that was reported last.
    pub(crate) fn relate(&mut self, span: Span, label: impl Into<String>) {
        let location = self.location(span);
        if let (Some(last), Some(location)) = (self.reports.last_mut(), location) {
            last.diagnostic.related = Some((location, label.into()));
        }
    }

    fn errors(&self) -> impl Iterator<Item = &Diagnostic> {
        self.reports
            .iter()
            .map(|report| &report.diagnostic)
            .filter(|diagnostic| diagnostic.severity == Severity::Error)
    }

    pub(crate) fn has_errors(&self) -> bool {
        self.errors().next().is_some()
    }

    /// Returns whether an error within the span has been reported.
    pub(crate) fn has_error_within(&self, span: Span) -> bool {
        self.errors()
            .filter_map(|error| error.location.as_ref())
            .any(|location| span.contains(location.span))
    }

    /// Returns the source text of a span.
    pub(crate) fn text(&self, span: Span) -> &str {
        let source = self
            .sources
            .get(span.file as usize)
            .map_or("", |source| source.text.as_str());
        source
            .get(span.start as usize..span.end as usize)
            .unwrap_or("")
    }

    /// Returns whether the value contains interpolated variables.
    pub(crate) fn is_interpolated(&self, span: Span) -> bool {
        self.interpolated.contains_key(&span)
    }

    /// Returns the diagnostics that are not allowed, sorted by location and without duplicates. Warnings
    /// of denied rules become errors.
    pub(crate) fn finish(mut self, lints: &Lints) -> Vec<Diagnostic> {
        self.report_unknown_rules();
        let reports = std::mem::take(&mut self.reports).into_iter();
        let mut diagnostics: Vec<Diagnostic> = reports.map(|report| report.diagnostic).collect();
        let rule = |diagnostic: &Diagnostic| diagnostic.rule.and_then(Rule::from_name);
        diagnostics.retain(|diagnostic| {
            let Some(rule) = rule(diagnostic) else {
                return true;
            };
            let location = diagnostic
                .location
                .as_ref()
                .map(|location| (location.span, location.source.as_ref()));
            lints.is_enabled(rule) && !self.allowances.allows(rule, location)
        });
        for diagnostic in &mut diagnostics {
            if rule(diagnostic).is_some_and(|rule| lints.is_denied(rule)) {
                diagnostic.severity = Severity::Error;
            }
            if diagnostic.rule.is_none() {
                diagnostic.label = self.interpolated_label(diagnostic);
            }
            diagnostic.trail = self.trail(diagnostic);
        }
        let span = |diagnostic: &Diagnostic| Some(diagnostic.location.as_ref()?.span);
        diagnostics.sort_by(|a, b| {
            let by_location = (span(a), a.severity).cmp(&(span(b), b.severity));
            by_location.then_with(|| a.title.cmp(&b.title))
        });
        diagnostics.dedup_by(|a, b| a.title == b.title && span(a) == span(b));
        // One warning for each unset variable, however often it is used.
        let mut unset = BTreeSet::new();
        diagnostics.retain(|diagnostic| {
            rule(diagnostic) != Some(Rule::UnsetVariable) || unset.insert(diagnostic.title.clone())
        });
        truncate(&mut diagnostics);
        diagnostics
    }

    fn report_unknown_rules(&mut self) {
        for (span, name) in self.allowances.unknown(&self.sources) {
            let title = format!("unknown rule `{name}`");
            let diagnostic = self.warn(Rule::UnknownRule, span, title);
            match Rule::nearest(&name) {
                Some(rule) => diagnostic.suggest(rule.name()),
                None => diagnostic.set_help("`wharfie check --explain` lists the rules"),
            };
        }
    }

    fn interpolated_label(&self, diagnostic: &Diagnostic) -> Option<String> {
        let span = diagnostic.location.as_ref()?.span;
        let value = self.interpolated.get(&span)?;
        Some(match self.unset.get(&span) {
            Some(name) => {
                format!("the value is `{value}`, because the variable `{name}` is not set")
            }
            None => format!("the value is `{value}`"),
        })
    }

    fn trail(&self, diagnostic: &Diagnostic) -> Vec<(Location, String)> {
        let Some(location) = &diagnostic.location else {
            return Vec::new();
        };
        let trail = self.origins.trail(location.span, &diagnostic.title);
        trail
            .into_iter()
            .filter_map(|(span, note)| Some((self.location(span)?, note)))
            // A file that includes itself is read twice.
            .filter(|(reference, _)| !reference.is_same(location))
            .collect()
    }

    fn location(&self, span: Span) -> Option<Location> {
        let source = self.sources.get(span.file as usize)?;
        Some(Location {
            span,
            source: Arc::clone(source),
        })
    }

    fn push(&mut self, owner: Option<Owner>, diagnostic: Diagnostic) -> &mut Diagnostic {
        &mut self
            .reports
            .push_mut(Report { diagnostic, owner })
            .diagnostic
    }
}

/// Limit on the number of diagnostics. Nobody would read more, and each takes time to render.
const MAX_DIAGNOSTICS: usize = 200;

/// Replaces the diagnostics beyond the limit with a single diagnostic that gives their count.
fn truncate(diagnostics: &mut Vec<Diagnostic>) {
    if diagnostics.len() <= MAX_DIAGNOSTICS {
        return;
    }
    let rest = diagnostics.split_off(MAX_DIAGNOSTICS);
    let severity = rest.iter().map(|diagnostic| diagnostic.severity).min();
    let title = format!("{} not shown", plural(rest.len(), "more problem"));
    let severity = severity.unwrap_or(Severity::Warning);
    diagnostics.push(Diagnostic::new(severity, None, None, title));
}
