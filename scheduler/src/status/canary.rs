//! The status of canaries that are judged by their requests.

use serde::{Deserialize, Serialize};
use wharfie_model::canary::Share;
use wharfie_model::load::RequestCounts;
use wharfie_model::quantity::plural;
use wharfie_model::service::Service;

use crate::reconcile::canary::verdict::{self, Verdict};

/// The current step of canaries that get a share of the requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AnalysisStatus {
    pub share: Share,
    /// The share in the next step; absent in the last one.
    pub next_share: Option<Share>,
    /// Whether the step ends without `rollout promote`.
    pub is_automatic: bool,
    pub canary: RequestCounts,
    pub baseline: RequestCounts,
    /// Summary for display: the share, what the step waits for, and the figures.
    pub text: String,
}

/// `left` is the time until the step is due, if that is in the future.
pub(super) fn of(service: &Service, left: Option<&str>) -> Option<AnalysisStatus> {
    let (analysis, rules) = (service.analysis()?, service.split_traffic()?);
    let is_automatic = service.open_canary()?.promote_after.is_some();
    let next_share = service.next_share();
    let next = next_share.map_or_else(|| "promotion".to_owned(), |share| share.to_string());
    let outlook = match (left, verdict::of(rules, analysis)) {
        (Some(left), Verdict::TooFewRequests { missing }) => {
            format!(
                "{next} in {left} if it gets {}",
                plural(missing, "more request")
            )
        }
        (Some(left), _) => format!("{next} in {left}"),
        (None, Verdict::TooFewRequests { missing }) => {
            format!("no verdict yet: needs {}", plural(missing, "more request"))
        }
        (None, Verdict::Doubtful | Verdict::Bad(_)) => {
            "no verdict yet: it looks worse, but that may be chance".to_owned()
        }
        (None, Verdict::Good) if is_automatic => "waiting for all canaries to serve".to_owned(),
        (None, Verdict::Good) => "awaiting promotion".to_owned(),
    };
    let mut text = format!("{} of the requests, {outlook}", analysis.share);
    if analysis.share != Share::NONE {
        text += &format!(" ({})", verdict::figures(analysis));
    }
    Some(AnalysisStatus {
        share: analysis.share,
        next_share,
        is_automatic,
        canary: analysis.canary,
        baseline: analysis.baseline,
        text,
    })
}
