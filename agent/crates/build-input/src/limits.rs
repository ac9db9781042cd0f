//! Memory and CPU limits for each `RUN` of a build. They are not part of the cache key.

use wharfie_model::container::Resources;
use wharfie_syntax::value::parse_size;

/// The names of the limits in `--resource`, and in the requests of Docker's clients.
const NAMES: [(&str, &str); 7] = [
    ("memory", "memory"),
    ("memory-swap", "memswap"),
    ("cpu-shares", "cpushares"),
    ("cpu-period", "cpuperiod"),
    ("cpu-quota", "cpuquota"),
    ("cpuset-cpus", "cpusetcpus"),
    ("cpuset-mems", "cpusetmems"),
];

/// Why a limit cannot be set.
#[derive(Debug, thiserror::Error)]
pub enum LimitError {
    #[error("unknown resource {0:?}: use {known}", known = NAMES.map(|(name, _)| name).join(", "))]
    Unknown(String),
    #[error("invalid value for {name}: {value:?}")]
    Value { name: String, value: String },
}

/// Sets one limit, by its name in `--resource`. Memory is a size such as `512m`; period and quota are microseconds.
///
/// # Errors
///
/// Returns [`LimitError`] for an unknown name or a malformed value.
pub fn set_limit(limits: &mut Resources, name: &str, value: &str) -> Result<(), LimitError> {
    let invalid = || LimitError::Value {
        name: name.to_owned(),
        value: value.to_owned(),
    };
    let size = || parse_size(value).map_err(|_| invalid());
    let number = || value.parse::<u64>().map_err(|_| invalid());
    match name {
        "memory" => limits.memory_limit = Some(size()?.try_into().map_err(|_| invalid())?),
        "memory-swap" => limits.memory_swap = Some(size()?),
        "cpu-shares" => limits.cpu_shares = Some(number()?),
        "cpu-period" => limits.cpu_period = Some(number()?),
        "cpu-quota" => limits.cpu_quota = Some(value.parse().map_err(|_| invalid())?),
        "cpuset-cpus" => limits.cpuset = Some(value.to_owned()),
        "cpuset-mems" => limits.cpuset_mems = Some(value.to_owned()),
        _ => return Err(LimitError::Unknown(name.to_owned())),
    }
    Ok(())
}

/// Extracts the limits from the parameters of a client's request, where `0` means unset.
///
/// # Errors
///
/// Same as [`set_limit`].
pub fn requested_limits(
    parameter: impl Fn(&str) -> Option<String>,
) -> Result<Resources, LimitError> {
    let mut limits = Resources::default();
    for (name, key) in NAMES {
        let is_set = |value: &String| value != "0" || name.starts_with("cpuset");
        if let Some(value) = parameter(key).filter(is_set) {
            set_limit(&mut limits, name, &value)?;
        }
    }
    Ok(limits)
}
