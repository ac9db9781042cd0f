//! The result of a build, pull or push, whose response has the status 200 long before the work has ended.

use tokio::sync::watch;
use wharfie_api_types::x::audit::AuditResult;

/// An extension of a response. The request's entry waits for it.
#[derive(Clone)]
pub struct LateResult(watch::Receiver<AuditResult>);

/// Reports the result. If it is dropped instead, the work was interrupted.
pub struct ResultSender(watch::Sender<AuditResult>);

pub fn channel() -> (ResultSender, LateResult) {
    let (result_tx, result_rx) = watch::channel(AuditResult::Interrupted);
    (ResultSender(result_tx), LateResult(result_rx))
}

impl ResultSender {
    pub fn send<T, E>(self, result: &Result<T, E>) {
        self.0.send_replace(match result {
            Ok(_) => AuditResult::Succeeded,
            Err(_) => AuditResult::Failed,
        });
    }
}

impl LateResult {
    pub(super) async fn wait(mut self) -> AuditResult {
        // Fails if the sender is dropped, which leaves the initial value.
        let _ = self.0.changed().await;
        *self.0.borrow()
    }
}
