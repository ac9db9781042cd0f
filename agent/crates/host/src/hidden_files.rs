//! Finds the files that an image's `VOLUME` hides in another mount. Only a node can tell, because
//! managers know neither the image's volumes nor the files.

use std::io;
use std::path::{Path, PathBuf};

use wharfie_runtime::spec::{ResolvedMount, ResolvedSource, normalize_path};
use wharfie_sys::host_paths::has_files;
use wharfie_sys::tasks::blocking;

/// Returns a warning if a volume at `target` would hide files of one of these mounts.
pub(super) async fn warning(mounts: &[ResolvedMount], target: &Path) -> io::Result<Option<String>> {
    let innermost = (mounts.iter())
        .filter_map(|mount| {
            Some((
                mount,
                target.strip_prefix(normalize_path(&mount.target)).ok()?,
            ))
        })
        .min_by_key(|(_, below)| below.iter().count());
    let Some((outer, below)) = innermost else {
        return Ok(None);
    };
    let ResolvedSource::Host { path, .. } = &outer.source else {
        return Ok(None);
    };
    let warning = format!(
        "the image's `VOLUME {}` hides files of the mount at {}: to use them, mount them at that exact path",
        target.display(),
        outer.target
    );
    let (source, below) = (path.clone(), below.to_owned());
    blocking(move || Ok(has_files_below(source, &below).then_some(warning))).await
}

/// Stops at a symlink, whose target would be resolved on the host.
fn has_files_below(mut path: PathBuf, below: &Path) -> bool {
    for name in below {
        path.push(name);
        if path.is_symlink() {
            return false;
        }
    }
    has_files(&path)
}
