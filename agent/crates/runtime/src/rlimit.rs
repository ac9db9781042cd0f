//! The resource limits of processes: `nofile` in Compose files is `RLIMIT_NOFILE` in an OCI configuration.
//!
//! Source: getrlimit(2).

/// The numbers of the limits, by the names of Compose files.
const LIMITS: [(&str, u32); 16] = [
    ("as", libc::RLIMIT_AS),
    ("core", libc::RLIMIT_CORE),
    ("cpu", libc::RLIMIT_CPU),
    ("data", libc::RLIMIT_DATA),
    ("fsize", libc::RLIMIT_FSIZE),
    ("locks", libc::RLIMIT_LOCKS),
    ("memlock", libc::RLIMIT_MEMLOCK),
    ("msgqueue", libc::RLIMIT_MSGQUEUE),
    ("nice", libc::RLIMIT_NICE),
    ("nofile", libc::RLIMIT_NOFILE),
    ("nproc", libc::RLIMIT_NPROC),
    ("rss", libc::RLIMIT_RSS),
    ("rtprio", libc::RLIMIT_RTPRIO),
    ("rttime", libc::RLIMIT_RTTIME),
    ("sigpending", libc::RLIMIT_SIGPENDING),
    ("stack", libc::RLIMIT_STACK),
];

/// The OCI name of a limit; `None` if there is no such limit.
pub(super) fn oci_name(name: &str) -> Option<String> {
    let (known, _) = LIMITS.iter().find(|(known, _)| *known == name)?;
    Some(format!("RLIMIT_{}", known.to_ascii_uppercase()))
}

/// The kernel's number of a limit, by its OCI name.
pub(super) fn number(oci_name: &str) -> Option<u32> {
    let name = oci_name.strip_prefix("RLIMIT_")?.to_ascii_lowercase();
    let (_, number) = LIMITS.iter().find(|(known, _)| *known == name)?;
    Some(*number)
}
