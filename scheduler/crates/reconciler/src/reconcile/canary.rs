//! Judges canaries by their requests: adds up the load reports, and ends each step.
//!
//! | verdict | before `promote_after` | after it |
//! |---|---|---|
//! | bad | the update fails | the update fails |
//! | good | nothing | the next step, or the promotion |
//! | too few requests, or doubtful | nothing | nothing: the canaries keep their share |
//!
//! Every load report is looked at, but the counts are written to the state only every
//! [`PUBLISH_INTERVAL`]. A new leader loses the rest, and that only delays its verdict.

pub mod verdict;

use std::sync::Arc;
use std::time::Duration;

use wharfie_model::canary::{CanaryAnalysis, Share, TrafficRules};
use wharfie_model::deployment::Deployment;
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::service::Service;
use wharfie_model::time::Timestamp;

use self::verdict::Verdict;
use super::slot;
use crate::state::history::deployments;
use crate::state::{Change, Draft, State};

const PUBLISH_INTERVAL: Duration = Duration::from_secs(2);

/// Advances the analysis of every update that has one. Returns the time at which a step is due.
pub(super) fn pass(draft: &mut Draft<'_>) -> Option<Timestamp> {
    let services: Vec<Arc<Service>> = (draft.state().unfinished_services())
        .filter(|service| service.removal.is_none())
        .filter(|it| it.split_traffic().is_some() || !it.rollout.unpromoted_versions.is_empty())
        .cloned()
        .collect();
    let due = services.iter().filter_map(|service| step(draft, service));
    due.min()
}

/// Ends the current step on a user's request, whatever its verdict is.
pub fn promote_by_user(draft: &mut Draft<'_>, service: &Service) {
    let mut changed = service.clone();
    end_step(draft, &mut changed, "by a user");
    draft.push(Change::SetService(Arc::new(changed)));
}

/// Returns the time at which the current step may end. As with other canaries, the time starts
/// again under a new leader, whose clock may differ.
pub(crate) fn step_due_at(state: &State, service: &Service) -> Option<Timestamp> {
    let since = service.analysis()?.step_started_at?.max(state.steady_since);
    Some(since.plus(service.open_canary()?.promote_after?))
}

fn step(draft: &mut Draft<'_>, service: &Service) -> Option<Timestamp> {
    let mut changed = service.clone();
    if let Some(rules) = service.split_traffic() {
        changed.rollout.unpromoted_versions.insert(service.version);
        if service.open_canary().is_some() {
            analyze(draft, &mut changed, rules);
        }
    } else {
        changed.rollout.unpromoted_versions.remove(&service.version);
    }
    let due_at = step_due_at(draft.state(), &changed);
    if changed.rollout != service.rollout {
        draft.push(Change::SetService(Arc::new(changed)));
    }
    due_at.filter(|at| *at > draft.now)
}

fn analyze(draft: &mut Draft<'_>, service: &mut Service, rules: &TrafficRules) {
    let now = draft.now;
    let published = resumed(draft.state(), service, rules, now);
    let mut current = with_new_reports(draft, service, &published);
    let has_news = current != published;
    let is_stale = now.since(published.counted_until) >= PUBLISH_INTERVAL;
    service.rollout.analysis = Some(Box::new(published));
    let is_due = step_due_at(draft.state(), service).is_some_and(|at| at <= now);
    let verdict = verdict::of(rules, &current);
    if let Verdict::Bad(reason) = &verdict {
        current.failure.get_or_insert_with(|| reason.clone());
    }
    let has_failed = current.failure.is_some();
    let has_passed = is_due && verdict == Verdict::Good && !has_failed;
    if has_failed || has_passed || has_news && is_stale {
        service.rollout.analysis = Some(Box::new(current));
    }
    if has_passed {
        end_step(draft, service, "automatically");
    }
}

/// Returns the published analysis, adjusted to the settings, the containers and the clock of now.
fn resumed(
    state: &State,
    service: &Service,
    rules: &TrafficRules,
    now: Timestamp,
) -> CanaryAnalysis {
    let known = service.analysis();
    let begun = CanaryAnalysis::begin(service.version, rules, known.map_or(0, |it| it.step), now);
    let known = known.filter(|known| (known.step, known.share) == (begun.step, begun.share));
    let mut analysis = known.cloned().unwrap_or(begun);
    analysis.counted_until = analysis.counted_until.min(now);
    let tasks = state.service_tasks(&service.id);
    let serving =
        tasks.filter(|it| it.version == service.version && slot::takes_requests(state, it));
    let wanted = service.open_canary().map_or(0, |it| it.replicas as usize);
    let all_serve = service.rollout.phase == RolloutPhase::Canary && serving.count() >= wanted;
    let since = analysis.step_started_at.map_or(now, |at| at.min(now));
    analysis.step_started_at = all_serve.then_some(since);
    analysis
}

/// Adds the reports that the analysis does not include yet.
fn with_new_reports(
    draft: &Draft<'_>,
    service: &Service,
    published: &CanaryAnalysis,
) -> CanaryAnalysis {
    let mut analysis = published.clone();
    let samples = draft.load().since(&service.id, published.counted_until);
    for (_, sample) in samples.filter(|(_, it)| it.at <= draft.now && !it.load.is_idle()) {
        // The two versions are comparable only while a node splits its requests between them.
        // Without any baseline there is nothing to distort, and a repair must still be promoted.
        let mut versions = sample.load.requests.iter().map(|(version, _)| *version);
        let has_lost_baseline =
            analysis.baseline.total > 0 && versions.all(|it| it == service.version);
        let has_canary = sample.load.requests_of(service.version).is_some();
        if !has_canary || has_lost_baseline || published.share == Share::NONE {
            continue;
        }
        for (version, counts) in &sample.load.requests {
            if *version == service.version {
                analysis.canary.merge(counts);
            } else {
                analysis.baseline.merge(counts);
            }
        }
        analysis.counted_until = draft.now;
    }
    analysis
}

/// Begins the next step. After the last one, promotes the update and records why.
fn end_step(draft: &mut Draft<'_>, service: &mut Service, how: &str) {
    let analysis = service.analysis().cloned().unwrap_or_default();
    if let Some(rules) = service.next_share().and(service.split_traffic()) {
        let next = CanaryAnalysis::begin(service.version, rules, analysis.step + 1, draft.now);
        service.rollout.analysis = Some(Box::new(next));
        return;
    }
    service.rollout.promote();
    service.rollout.analysis = None;
    let (name, share) = (&service.spec.name, analysis.share);
    let figures = verdict::figures(&analysis);
    let stack = service.stack.as_deref().unwrap_or_default();
    let deployments = deployments(draft.state(), stack);
    if let Some(deployment) = deployments.filter(|it| it.changed.contains(name)).last() {
        let mut deployment = Deployment::clone(deployment);
        let note = format!("{name} was promoted {how} at {share} of the requests ({figures})");
        deployment.promotions.push(note);
        draft.push(Change::SetDeployment(Arc::new(deployment)));
    }
}
