//! Settings that the spec omits, which fall back to the image and then to Docker's defaults.

use std::time::Duration;

use wharfie_model::container::{ContainerSpec, HealthTest, Healthcheck};
use wharfie_model::notation::signal;

use super::{ImageDefaults, SpecError};
use crate::health::HealthCheck;

/// Returns the user to look up in the image's account files. An empty string means root.
pub fn effective_user<'a>(image: &'a ImageDefaults, container: &'a ContainerSpec) -> &'a str {
    match container.user.as_deref() {
        Some(user) if !user.is_empty() => user,
        _ => &image.user,
    }
}

/// Returns the effective health check, taking each field from the spec, the image or Docker's
/// default, in that order. Returns `None` if there is no test, or if it is disabled.
pub fn effective_healthcheck(
    image: &ImageDefaults,
    container: &ContainerSpec,
) -> Option<HealthCheck> {
    let (ours, theirs) = (container.healthcheck.as_ref(), image.healthcheck.as_ref());
    let test = ours.and_then(|check| check.test.as_ref());
    let args = match test.or_else(|| theirs.and_then(|check| check.test.as_ref()))? {
        HealthTest::Disabled => return None,
        HealthTest::Command(args) => args.clone(),
        HealthTest::Shell(line) => in_shell(&image.shell, line),
    };
    if args.first().is_none_or(String::is_empty) {
        return None;
    }
    // As in Docker, zero means that the duration is not set.
    let duration = |field: fn(&Healthcheck) -> Option<Duration>, default_seconds| {
        let of = |check: Option<&Healthcheck>| check.and_then(field).filter(|time| !time.is_zero());
        of(ours)
            .or_else(|| of(theirs))
            .unwrap_or(Duration::from_secs(default_seconds))
    };
    let retries = |check: Option<&Healthcheck>| check.and_then(|c| c.retries).filter(|n| *n > 0);
    Some(HealthCheck {
        args,
        interval: duration(|check| check.interval, 30),
        timeout: duration(|check| check.timeout, 30),
        retries: retries(ours).or_else(|| retries(theirs)).unwrap_or(3),
        start_period: duration(|check| check.start_period, 0),
        start_interval: duration(|check| check.start_interval, 5),
        allows_early_probes: duration(|check| check.start_interval, 0).is_zero(),
    })
}

fn in_shell(shell: &[String], line: &str) -> Vec<String> {
    let mut args = match shell {
        [] => vec!["/bin/sh".to_owned(), "-c".to_owned()],
        shell => shell.to_vec(),
    };
    args.push(line.to_owned());
    args
}

/// Returns the number of the stop signal from the spec or the image, or else SIGTERM.
pub fn stop_signal(image: &ImageDefaults, container: &ContainerSpec) -> Result<i32, SpecError> {
    let from_spec = container
        .stop_signal
        .as_deref()
        .filter(|text| !text.is_empty());
    match from_spec.or(image.stop_signal.as_deref().filter(|text| !text.is_empty())) {
        Some(text) => parse_signal(text),
        None => Ok(libc::SIGTERM),
    }
}

/// Returns the time between the stop signal and SIGKILL, ten seconds by default.
pub fn stop_grace(container: &ContainerSpec) -> Duration {
    container.stop_grace.unwrap_or(Duration::from_secs(10))
}

/// Parses `SIGTERM`, `term`, `15`, `SIGRTMIN+3` or `RTMAX-1`.
///
/// # Errors
///
/// Returns [`SpecError::Signal`] for an unknown name, and for a number that is not 1 to 64.
pub fn parse_signal(text: &str) -> Result<i32, SpecError> {
    signal::parse(text).ok_or_else(|| SpecError::Signal {
        text: text.to_owned(),
    })
}
