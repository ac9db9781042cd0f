//! Keeps a path inside a directory on systems without openat2(2), where only the client runs.
//!
//! The check and the use of its result are two steps. That is enough for a user's own files and for
//! fetched ones, but not for a directory that a container can change in between.

use std::io;
use std::path::{Component, Path, PathBuf};

/// Returns the real path of the file at the relative `path` in `root`.
///
/// # Errors
///
/// Fails with [`io::ErrorKind::PermissionDenied`] if `..` or a symlink leads out of `root`, and with
/// [`io::ErrorKind::NotFound`] if the file is missing.
pub fn resolve(root: &Path, path: &Path) -> io::Result<PathBuf> {
    let root = root.canonicalize()?;
    let mut resolved = root.clone();
    // One step at a time, so that a missing file outside does not pass for a missing file inside.
    for component in path.components().filter(|it| *it != Component::CurDir) {
        resolved = resolved.join(component).canonicalize()?;
        if !resolved.starts_with(&root) {
            let why = format!("it points outside {}", root.display());
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
        }
    }
    Ok(resolved)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn no_path_leads_out_of_the_root() {
        let top = tempfile::tempdir().unwrap();
        let root = top.path().canonicalize().unwrap().join("root");
        fs::create_dir_all(root.join("sub")).unwrap();
        fs::write(root.join("own"), "").unwrap();
        symlink("../own", root.join("sub/inside")).unwrap();
        symlink(top.path(), root.join("absolute")).unwrap();
        symlink("..", root.join("up")).unwrap();
        let resolve = |path: &str| resolve(&root, Path::new(path)).map_err(|error| error.kind());

        assert_eq!(resolve("./sub/inside"), Ok(root.join("own")));
        assert_eq!(resolve("sub/missing"), Err(io::ErrorKind::NotFound));
        for path in ["absolute", "up/missing", "../root/own", "/"] {
            assert_eq!(
                resolve(path),
                Err(io::ErrorKind::PermissionDenied),
                "{path}"
            );
        }
    }
}
