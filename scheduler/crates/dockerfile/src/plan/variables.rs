//! The values of build arguments.

use std::collections::BTreeMap;

use super::options::BuildOptions;

/// Arguments that need no `ARG`: part of the environment of `RUN`, but neither of the cache key nor of the history.
const PROXIES: [&str; 10] = [
    "HTTP_PROXY",
    "http_proxy",
    "HTTPS_PROXY",
    "https_proxy",
    "FTP_PROXY",
    "ftp_proxy",
    "NO_PROXY",
    "no_proxy",
    "ALL_PROXY",
    "all_proxy",
];

pub(super) fn proxies(options: &BuildOptions) -> Vec<String> {
    let given = |name: &&str| Some(format!("{name}={}", options.args.get(*name)?));
    PROXIES.iter().filter_map(given).collect()
}

/// Returns the predefined arguments that describe the platforms and the target.
pub(super) fn automatic(options: &BuildOptions, target: &str) -> BTreeMap<String, String> {
    let mut values = BTreeMap::from([("TARGETSTAGE".to_owned(), target.to_owned())]);
    for (prefix, platform) in [
        ("TARGET", &options.platform),
        ("BUILD", &options.build_platform),
    ] {
        values.extend([
            (format!("{prefix}PLATFORM"), platform.to_string()),
            (format!("{prefix}OS"), platform.os.clone()),
            (format!("{prefix}ARCH"), platform.architecture.clone()),
            (format!("{prefix}VARIANT"), platform.variant.clone()),
        ]);
    }
    values
}
