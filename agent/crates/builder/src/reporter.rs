//! Sends a build's progress to its client. Builds for several platforms share one progress stream.

use tokio::sync::mpsc::UnboundedSender;
use wharfie_api_types::x::build::BuildEvent;

/// Upper bound on the number of steps in a Dockerfile.
const MAX_STEPS: usize = 100_000;

#[derive(Clone, Debug)]
pub(super) struct Reporter {
    events: UnboundedSender<BuildEvent>,
    /// Offset added to step numbers.
    offset: usize,
    /// The platform shown in titles, if there are several platforms.
    platform: Option<String>,
}

impl Reporter {
    pub(super) fn new(events: UnboundedSender<BuildEvent>) -> Self {
        Self {
            events,
            offset: 0,
            platform: None,
        }
    }

    /// Returns a reporter for one of several platforms.
    pub(super) fn of_platform(&self, number: usize, platform: &str) -> Self {
        Self {
            events: self.events.clone(),
            offset: number * MAX_STEPS,
            platform: Some(platform.to_owned()),
        }
    }

    /// Sends an event. Does nothing if the client is gone, since that must not end another client's
    /// build.
    pub(super) fn send(&self, event: BuildEvent) {
        let at = |step: usize| self.offset + step;
        let event = match event {
            BuildEvent::Started { step, title } => BuildEvent::Started {
                step: at(step),
                title: self.title(title),
            },
            BuildEvent::Output {
                step,
                text,
                is_stderr,
            } => BuildEvent::Output {
                step: at(step),
                text,
                is_stderr,
            },
            BuildEvent::Done { step, cached } => BuildEvent::Done {
                step: at(step),
                cached,
            },
            BuildEvent::Failed { step, reason } => BuildEvent::Failed {
                step: at(step),
                reason,
            },
            event @ (BuildEvent::Warning { .. }
            | BuildEvent::Built { .. }
            | BuildEvent::Error { .. }) => event,
        };
        let _ = self.events.send(event);
    }

    /// Adds the platform to a title: `[build 2/3] RUN make` becomes
    /// `[linux/arm64 build 2/3] RUN make`.
    fn title(&self, title: String) -> String {
        match (&self.platform, title.strip_prefix('[')) {
            (Some(platform), Some(rest)) => format!("[{platform} {rest}"),
            _ => title,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_of_several_platforms_are_told_apart() {
        let (event_tx, mut event_rx) = tokio::sync::mpsc::unbounded_channel();
        let all = Reporter::new(event_tx);
        let started = || BuildEvent::Started {
            step: 2,
            title: "[2/3] RUN make".into(),
        };
        all.send(started());
        all.of_platform(1, "linux/arm64").send(started());
        assert_eq!(event_rx.try_recv().unwrap(), started());
        let expected = BuildEvent::Started {
            step: MAX_STEPS + 2,
            title: "[linux/arm64 2/3] RUN make".into(),
        };
        assert_eq!(event_rx.try_recv().unwrap(), expected);
    }
}
