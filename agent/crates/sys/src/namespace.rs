//! Runs work inside another process's network namespace, and reports which IDs are mapped in this
//! process's user namespace.
//!
//! A namespace belongs to a thread. The work therefore runs on a new thread that enters the
//! namespace and then exits, and no runtime thread ever changes its namespace. Sockets keep the
//! namespace in which they were created, so the runtime can serve them afterward. The thread enters
//! the *caller's* runtime, because a socket registered with an idle runtime never becomes ready.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;
use std::sync::{LazyLock, OnceLock};
use std::thread;

#[cfg(target_os = "linux")]
use nix::sched::{CloneFlags, setns, unshare};
#[cfg(target_os = "linux")]
use nix::unistd::gettid;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// The name of threads that run in a different network namespace than the node.
pub(super) const THREAD_NAME: &str = "netns";

/// Returns whether this process is root only within a user namespace, as a rootless node's
/// processes are. The kernel then denies anything that affects the whole machine: device nodes,
/// device filters, `trusted.` attributes (user_namespaces(7)).
pub fn in_user_namespace() -> bool {
    static NESTED: OnceLock<bool> = OnceLock::new();
    *NESTED.get_or_init(|| {
        let map = std::fs::read_to_string("/proc/self/uid_map");
        map.is_ok_and(|map| !map.split_ascii_whitespace().eq(["0", "0", "4294967295"]))
    })
}

/// Returns whether an owner is mapped in this process's user namespace. For an unmapped owner, the
/// kernel would only report "invalid argument".
pub fn is_mapped(uid: u32, gid: u32) -> bool {
    static MAPS: LazyLock<[String; 2]> = LazyLock::new(|| {
        ["uid_map", "gid_map"]
            .map(|name| std::fs::read_to_string(format!("/proc/self/{name}")).unwrap_or_default())
    });
    !in_user_namespace() || maps(&MAPS[0], uid) && maps(&MAPS[1], gid)
}

/// Returns whether `map` covers `id`. Each line of a map has the first inside ID, the first outside
/// ID, and the count.
fn maps(map: &str, id: u32) -> bool {
    map.lines().any(|line| {
        let numbers: Vec<u32> = line.split_ascii_whitespace().flat_map(str::parse).collect();
        matches!(numbers[..], [first, _, count] if id.checked_sub(first).is_some_and(|offset| offset < count))
    })
}

/// Brings up the loopback interface of the calling thread's network namespace. In a new namespace, it is down.
#[cfg(target_os = "linux")]
#[allow(unsafe_code)]
pub fn enable_loopback() -> io::Result<()> {
    use std::os::fd::AsRawFd as _;

    use nix::libc;

    let socket = std::net::UdpSocket::bind((std::net::Ipv4Addr::UNSPECIFIED, 0))?;
    let mut name: [libc::c_char; libc::IFNAMSIZ] = [0; libc::IFNAMSIZ];
    name[..2].copy_from_slice(&[b'l' as libc::c_char, b'o' as libc::c_char]);
    let request = libc::ifreq {
        ifr_name: name,
        ifr_ifru: libc::__c_anonymous_ifr_ifru {
            ifru_flags: libc::IFF_UP as libc::c_short,
        },
    };
    // SAFETY: the request outlives the call, which reads only its name and its flags (netdevice(7)).
    let result = unsafe {
        libc::ioctl(
            socket.as_raw_fd(),
            libc::SIOCSIFFLAGS as _,
            &raw const request,
        )
    };
    nix::errno::Errno::result(result)?;
    Ok(())
}

/// A network namespace, kept alive by this value.
pub struct NetworkNamespace(File);

impl NetworkNamespace {
    /// Opens the namespace of a running process.
    pub fn of(pid: u32) -> io::Result<Self> {
        File::open(format!("/proc/{pid}/ns/net")).map(Self)
    }

    /// Identifies the namespace as long as it exists.
    pub fn inode(&self) -> io::Result<u64> {
        self.0.metadata().map(|metadata| metadata.ino())
    }

    /// Returns whether this is the calling thread's namespace.
    pub fn is_ours(&self) -> io::Result<bool> {
        let ours = std::fs::metadata("/proc/thread-self/ns/net")?;
        let this = self.0.metadata()?;
        Ok((ours.dev(), ours.ino()) == (this.dev(), this.ino()))
    }

    /// Runs `work` inside the namespace. It may block, and may create sockets for the caller's
    /// runtime. It must not use the runtime's blocking thread pool, because any thread that it
    /// spawns stays in the namespace.
    #[cfg(target_os = "linux")]
    pub async fn run<T, F>(&self, work: F) -> io::Result<T>
    where
        T: Send + 'static,
        F: FnOnce() -> io::Result<T> + Send + 'static,
    {
        let namespace = self.0.try_clone()?;
        let runtime = Handle::current();
        let (sender, receiver) = oneshot::channel();
        thread::Builder::new()
            .name(THREAD_NAME.to_owned())
            .spawn(move || {
                let result = setns(&namespace, CloneFlags::CLONE_NEWNET)
                    .map_err(io::Error::from)
                    .and_then(|()| {
                        let _guard = runtime.enter();
                        work()
                    });
                // The caller may have been cancelled.
                let _ = sender.send(result);
            })?;
        match receiver.await {
            Ok(result) => result,
            Err(_) => Err(io::Error::other(
                "the thread in the network namespace panicked",
            )),
        }
    }
}

/// A new network namespace that has no process of its own and is kept alive by a waiting thread. It
/// is destroyed when this value is dropped or this process exits.
pub struct HeldNamespace {
    thread: u32,
    _held: std::sync::mpsc::Sender<()>,
}

#[cfg(target_os = "linux")]
impl HeldNamespace {
    /// Creates the namespace, and runs `set_up` inside it.
    pub async fn new(set_up: impl FnOnce() -> io::Result<()> + Send + 'static) -> io::Result<Self> {
        let (created_tx, created_rx) = oneshot::channel();
        let (held_tx, held_rx) = std::sync::mpsc::channel::<()>();
        thread::Builder::new()
            .name(THREAD_NAME.to_owned())
            .spawn(move || {
                let created = unshare(CloneFlags::CLONE_NEWNET)
                    .map_err(io::Error::from)
                    .and_then(|()| set_up())
                    .map(|()| gettid().as_raw().unsigned_abs());
                // Returns an error as soon as the other end is dropped.
                if created_tx.send(created).is_ok() {
                    let _ = held_rx.recv();
                }
            })?;
        let created = created_rx.await;
        let thread = created.map_err(|_| io::Error::other("the thread panicked"))??;
        Ok(Self {
            thread,
            _held: held_tx,
        })
    }

    /// Returns an ID that stands in for a process in the namespace, as in `/proc/PID/ns/net`.
    pub fn pid(&self) -> u32 {
        self.thread
    }
}

impl AsFd for NetworkNamespace {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
