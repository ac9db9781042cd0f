//! Access to the host's network for a rootless node, whose threads run in the node's own network
//! namespace.
//!
//! ```text
//! host's namespace     one thread with a runtime: listeners, connections to registries, companions
//! ────────────────────────────────────────────────────────────────────────────────────────────────
//! node's namespace     all other threads, the shims, the bridges and the packet filter
//! ```
//!
//! Without root, a thread cannot return to the host's namespace (setns(2)), so one thread stays
//! there from the start. A socket keeps the namespace in which it was created. On a node with root,
//! each function here simply runs its work directly.

use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::{OnceLock, mpsc};
use std::thread;

use futures::future::{BoxFuture, FutureExt as _};
#[cfg(target_os = "linux")]
use nix::sched::{CloneFlags, setns};
#[cfg(target_os = "linux")]
use nix::unistd::{Pid, gettid};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

use super::tasks;

/// Variable that passes the path of the node's namespace to the processes of this program that the
/// node starts in the host's namespace.
pub const NAMESPACE_VARIABLE: &str = "WHARFIE_ROOTLESS_NETNS";

/// The subnet between the node's namespace and slirp4netns(1). It is link-local, so that it shadows
/// no other network.
pub const UPLINK_SUBNET: &str = "169.254.2.0/24";
/// The third address in that subnet, where slirp4netns forwards queries to the host's name server.
const UPLINK_NAME_SERVER: Ipv4Addr = Ipv4Addr::new(169, 254, 2, 3);

struct HostThread {
    runtime: Handle,
    #[cfg(target_os = "linux")]
    thread: Pid,
    /// The node's namespace.
    namespace: PathBuf,
}

static HOST: OnceLock<HostThread> = OnceLock::new();

/// Leaves one thread in the host's namespace, and moves the caller to the one at `namespace`. The caller must be the only
/// thread so far.
#[cfg(target_os = "linux")]
pub fn leave(namespace: &Path) -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    let (thread_tx, thread_rx) = mpsc::channel();
    thread::Builder::new()
        .name("host-network".to_owned())
        .spawn(move || {
            let _ = thread_tx.send(gettid());
            runtime.block_on(std::future::pending::<()>());
        })?;
    let thread = thread_rx.recv().map_err(io::Error::other)?;
    setns(File::open(namespace)?, CloneFlags::CLONE_NEWNET)?;
    HOST.get_or_init(|| HostThread {
        runtime: handle,
        thread,
        namespace: namespace.to_owned(),
    });
    Ok(())
}

/// Enters the node's namespace in a process that a rootless node has started. Does nothing in other
/// processes.
#[cfg(target_os = "linux")]
pub fn follow_node() -> io::Result<()> {
    std::env::var_os(NAMESPACE_VARIABLE).map_or(Ok(()), |path| leave(Path::new(&path)))
}

/// Returns whether this is the process of a rootless node.
pub fn is_rootless() -> bool {
    HOST.get().is_some()
}

/// Returns the variable that [`follow_node`] reads, or `None` when running as root.
pub fn environment() -> Option<(&'static str, &'static Path)> {
    Some((NAMESPACE_VARIABLE, &HOST.get()?.namespace))
}

/// Runs a future, and any tasks that it spawns, in the host's namespace. It is canceled along with
/// its caller.
pub fn run<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> BoxFuture<'static, T> {
    let work = work.boxed();
    let Some(host) = HOST.get() else {
        return work;
    };
    let (mut result_tx, result_rx) = oneshot::channel();
    tasks::spawn_on(&host.runtime, async move {
        tokio::select! {
            result = work => drop(result_tx.send(result)),
            () = result_tx.closed() => {}
        }
    });
    (result_rx.map(|result| result.unwrap_or_else(|_| unreachable!("the task panicked")))).boxed()
}

/// Makes a few system calls in the host's namespace, and waits for them.
#[cfg(target_os = "linux")]
pub fn call<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let Some(host) = HOST.get().filter(|host| host.thread != gettid()) else {
        return work();
    };
    let (result_tx, result_rx) = mpsc::channel();
    tasks::spawn_on(&host.runtime, async move { drop(result_tx.send(work())) });
    (result_rx.recv()).unwrap_or_else(|_| unreachable!("the task panicked"))
}

/// Returns the path of a table in the host's namespace, such as `route` (proc_pid_net(5)).
#[cfg(target_os = "linux")]
pub fn table(name: &str) -> String {
    match HOST.get() {
        Some(host) => format!("/proc/self/task/{}/net/{name}", host.thread),
        None => format!("/proc/net/{name}"),
    }
}

/// Returns the address at which a container reaches programs on the host. With root, that is its
/// network's gateway.
#[cfg(target_os = "linux")]
pub fn address_behind(gateway: IpAddr) -> IpAddr {
    if !is_rootless() {
        return gateway;
    }
    // Connecting sends nothing: the kernel only chooses the source address of the default route.
    let source = || {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        socket.connect((Ipv4Addr::new(192, 0, 2, 1), 9))?;
        socket.local_addr()
    };
    call(source).map_or(gateway, |address| address.ip())
}

/// Adapts the host's `/etc/resolv.conf` for a container in the node's namespace.
pub fn resolv_conf(of_host: String) -> String {
    if is_rootless() {
        with_uplink_name_server(&of_host)
    } else {
        of_host
    }
}

/// Replaces the host's name servers with the uplink's. They may be on the host's loopback interface
/// or have IPv6 addresses, and the node's namespace can reach neither.
fn with_uplink_name_server(of_host: &str) -> String {
    let others = (of_host.lines()).filter(|line| !line.trim_start().starts_with("nameserver"));
    others.fold(
        format!("nameserver {UPLINK_NAME_SERVER}\n"),
        |text, line| text + line + "\n",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_name_servers_of_the_host_are_replaced() {
        let of_host = "nameserver 127.0.0.53\nsearch lan\n nameserver ::1\noptions edns0";
        assert_eq!(
            with_uplink_name_server(of_host),
            "nameserver 169.254.2.3\nsearch lan\noptions edns0\n"
        );
    }
}
