//! A step's SSH agent: a dedicated socket with the owner and mode that the Dockerfile requests.

use std::io;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use futures::FutureExt as _;
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use wharfie_sys::proc::descriptor_path;

/// Creates a socket `name` in `directory` that forwards connections to `agent`. It works as long as
/// the returned tasks run.
pub(super) fn listen(
    directory: &Path,
    name: &str,
    agent: PathBuf,
    (uid, gid, mode): (u32, u32, u32),
) -> io::Result<JoinSet<()>> {
    let path = directory.join(name);
    // The address of a socket has at most 108 bytes: unix(7).
    let opened = std::fs::File::open(directory)?;
    let short = descriptor_path(&opened).join(name);
    let listener = UnixListener::bind(short)?;
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode))?;
    chown(&path, Some(uid), Some(gid))?;
    let mut tasks = JoinSet::new();
    let accepting = async move {
        let mut connections = JoinSet::new();
        while let Ok((mut client, _)) = listener.accept().await {
            let agent = agent.clone();
            let connection = async move {
                // On failure, the client sees its connection close.
                if let Ok(mut agent) = UnixStream::connect(&agent).await {
                    let _ = tokio::io::copy_bidirectional(&mut client, &mut agent).await;
                }
            };
            connections.spawn(connection.boxed());
        }
    };
    tasks.spawn(accepting.boxed());
    Ok(tasks)
}
