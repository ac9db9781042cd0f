//! Reproducible builds: no time in a new layer or in the new history is later than the argument `SOURCE_DATE_EPOCH`.
//!
//! Source: reproducible-builds.org, "SOURCE_DATE_EPOCH specification".

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fs, io};

use jiff::Timestamp;
use nix::fcntl::AT_FDCWD;
use nix::sys::stat::{UtimensatFlags, utimensat};
use nix::sys::time::TimeSpec;
use wharfie_build_input::BuildRequest;

use super::BuildError;
use super::error::RequestError;

pub(super) fn of(request: &BuildRequest) -> Result<Option<Timestamp>, BuildError> {
    let parse = |text: &String| {
        (text.parse().ok())
            .and_then(|seconds| Timestamp::from_second(seconds).ok())
            .ok_or_else(|| RequestError::SourceDateEpoch(text.clone()).into())
    };
    request
        .args
        .get("SOURCE_DATE_EPOCH")
        .filter(|text| !text.is_empty())
        .map(parse)
        .transpose()
}

/// Clamps the timestamps of all files under a directory to `epoch`. No program may still be running
/// in the directory. Does not follow symlinks.
pub(super) fn clamp_times(layer: &Path, epoch: Timestamp) -> io::Result<()> {
    let time = TimeSpec::new(epoch.as_second(), 0);
    let mut directories = vec![layer.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            let metadata = path.symlink_metadata()?;
            if metadata.mtime() >= epoch.as_second() {
                utimensat(
                    AT_FDCWD,
                    &path,
                    &time,
                    &time,
                    UtimensatFlags::NoFollowSymlink,
                )?;
            }
            if metadata.is_dir() {
                directories.push(path);
            }
        }
    }
    Ok(())
}
