//! Makes new TCP connections wait in the kernel, in the namespace of their client or on the host.
//!
//! ```text
//! SYN ─► filter ─► queue ┄┄ the filter changes ┄┄► filter ─► conntrack ─► NAT ─► container
//! ```
//!
//! The first packet of a connection waits before connection tracking has seen it. It then takes the same path as a new one,
//! so it keeps its source address and meets all later rules, and its client need not repeat it. No packet is copied to this
//! process.
//!
//! The rules and the queue belong to two sockets, and the kernel removes them when those are closed. A crash therefore
//! leaves nothing behind, and clients go on with their next SYN.
//!
//! Source: `include/uapi/linux/netfilter/nfnetlink_queue.h`.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::time::Duration;

use nix::errno::Errno;
use nix::sched::{CloneFlags, unshare};
use nix::sys::socket::{MsgFlags, recv, send, setsockopt, sockopt};
use wharfie_sys::nfnetlink::{self, BatchMessage, attribute, request};
use wharfie_sys::nft_batch::{self, Field, Hook, Rule, Table};
use wharfie_sys::tasks;

use super::error::kernel;
use super::{NetworkError, has_ipv6, namespace_of};

/// Programs that use queues start counting at 0.
const QUEUE_NUMBER: u16 = 0x7768;
/// The kernel drops further packets, and their clients repeat them.
const MAX_PACKETS: u32 = 4096;
/// The socket gets a notice for each packet. The kernel drops the packet if its notice does not fit.
const BUFFER_BYTES: usize = 1024 * MAX_PACKETS as usize;
/// A packet may have matched the former rules, and not have reached the queue yet.
const STRAGGLER_TIME: Duration = Duration::from_millis(20);
/// Ahead of `raw` and of connection tracking.
const PRIORITY: i32 = -350;
const CHAINS: [(&str, i32); 2] = [
    ("prerouting", libc::NF_INET_PRE_ROUTING),
    ("output", libc::NF_INET_LOCAL_OUT),
];
const FILTER: &str = "filter";

const SUBSYSTEM: u16 = 3;
const CONFIGURE: u16 = SUBSYSTEM << 8 | 2;
const VERDICT_FOR_ALL: u16 = SUBSYSTEM << 8 | 3;

/// The connections that wait.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueFilter {
    /// Addresses for which the namespace's own connections wait.
    pub addresses: BTreeSet<IpAddr>,
    /// The subset of `addresses` for which forwarded connections wait too.
    pub forwarded: BTreeSet<IpAddr>,
    /// Ports of the host, each on one of its addresses or on all.
    pub ports: BTreeSet<(Option<IpAddr>, u16)>,
    /// The clients that never wait.
    pub direct_clients: BTreeSet<IpAddr>,
    /// Addresses whose connections are refused instead. Their container has not come back, so nobody else would answer.
    pub abandoned: BTreeSet<IpAddr>,
}

impl QueueFilter {
    /// Returns whether no connection waits.
    pub fn is_empty(&self) -> bool {
        self.addresses.is_empty() && self.ports.is_empty()
    }

    /// Returns the transaction that replaces the rules.
    fn messages(&self, enqueue: Enqueue) -> Vec<BatchMessage> {
        let mut messages = Vec::new();
        for table in tables() {
            let is_in_family = |it: &&IpAddr| it.is_ipv4() == (table.family == libc::NFPROTO_IPV4);
            let direct = (self.direct_clients.iter().filter(is_in_family))
                .map(|client| Rule::default().source_is(*client).accept());
            let to_addresses = self.addresses.iter().filter(is_in_family).map(|address| {
                let rule = Rule::default().destination_is(*address);
                if self.forwarded.contains(address) {
                    rule
                } else {
                    rule.is_sent_locally()
                }
            });
            let to_ports = self.ports.iter().filter_map(|(address, port)| {
                let rule = Rule::default().field_is(Field::Transport(2), &port.to_be_bytes());
                match address {
                    Some(address) if !is_in_family(&address) => None,
                    Some(address) if !address.is_unspecified() => {
                        Some(rule.destination_is(*address))
                    }
                    Some(_) | None => Some(rule.destination_is_local()),
                }
            });
            let waiting = (to_addresses.chain(to_ports)).map(|rule| enqueue(rule, QUEUE_NUMBER));
            let refused = (self.abandoned.iter().filter(is_in_family)).map(|address| {
                let rule = Rule::default().destination_is(*address);
                rule.protocol_is(libc::IPPROTO_TCP).reject_with_reset()
            });
            messages.push(table.flush_chain(FILTER));
            messages.extend(
                direct
                    .chain(refused)
                    .chain(waiting)
                    .map(|rule| table.append(FILTER, rule)),
            );
        }
        messages
    }
}

/// Adds the action to a rule. Some kernels have only one of the two forms.
type Enqueue = fn(Rule, u16) -> Rule;

/// The queue of one network namespace, which it keeps alive.
pub struct ConnectionQueue {
    packets: OwnedFd,
    rules: OwnedFd,
    enqueue: Enqueue,
    filter: QueueFilter,
}

impl ConnectionQueue {
    /// Opens a queue in the namespace of a container's process, or on the host.
    ///
    /// # Errors
    ///
    /// Fails if the process has exited, or if the kernel is older than 5.12 or has no `nfnetlink_queue`.
    pub async fn open(pid: Option<u32>, filter: QueueFilter) -> Result<Self, NetworkError> {
        let open = move || Self::open_here(filter);
        let opened = match pid {
            Some(pid) => namespace_of(pid)?.run(open).await,
            None => tasks::blocking(open).await,
        };
        opened.map_err(kernel("open a queue for new connections"))
    }

    /// Opens a queue in a new namespace, to find out before an update whether the kernel has queues.
    ///
    /// # Errors
    ///
    /// As for [`Self::open`].
    pub async fn probe() -> Result<(), NetworkError> {
        let filter = QueueFilter {
            ports: [(None, 1)].into(),
            ..QueueFilter::default()
        };
        let open = move || {
            unshare(CloneFlags::CLONE_NEWNET)?;
            Self::open_here(filter).map(drop)
        };
        // The namespace ends with the thread.
        let probed = tasks::blocking(move || {
            let thread = std::thread::Builder::new().spawn(open)?;
            (thread.join()).unwrap_or_else(|_| Err(io::Error::other("the thread panicked")))
        });
        (probed.await).map_err(kernel("open a queue for new connections"))
    }

    fn open_here(filter: QueueFilter) -> io::Result<Self> {
        let packets = bind()?;
        let load = |enqueue: Enqueue| {
            let rules = nfnetlink::open()?;
            let messages = [empty_tables(), filter.messages(enqueue)].concat();
            nfnetlink::transact(&rules, nft_batch::SUBSYSTEM, &messages)?;
            io::Result::Ok((rules, enqueue))
        };
        let (rules, enqueue) = load(Rule::queue).or_else(|_| load(Rule::queue_with_xtables))?;
        Ok(Self {
            packets,
            rules,
            enqueue,
            filter,
        })
    }

    pub fn filter(&self) -> &QueueFilter {
        &self.filter
    }

    /// Replaces the filter, and lets the connections go on that it no longer matches. This blocks briefly.
    ///
    /// # Errors
    ///
    /// Fails if the kernel rejects a message. The queue must then be closed.
    pub fn set(&mut self, filter: QueueFilter) -> Result<(), NetworkError> {
        let messages = filter.messages(self.enqueue);
        self.filter = filter;
        nfnetlink::transact(&self.rules, nft_batch::SUBSYSTEM, &messages)
            .and_then(|()| self.filter_again())
            .map_err(kernel("change the queue for new connections"))
    }

    /// Sets a filter that lets no connection wait, and then removes the queue. This blocks for some tens of milliseconds.
    pub fn close(mut self, last: QueueFilter) {
        // After an error, the kernel drops the packets, and their clients repeat them.
        if self.set(last).is_ok() {
            std::thread::sleep(STRAGGLER_TIME);
            let _ = self.filter_again();
        }
    }

    /// Passes all waiting packets through the filter again.
    fn filter_again(&self) -> io::Result<()> {
        let socket = self.packets.as_raw_fd();
        // The notices say nothing that is needed, but packets that wait again need room for new ones.
        for _ in 0..2 * MAX_PACKETS {
            match recv(socket, &mut [0], MsgFlags::MSG_DONTWAIT) {
                Ok(_) | Err(Errno::ENOBUFS | Errno::EINTR) => {}
                Err(Errno::EAGAIN) => break,
                Err(error) => return Err(error.into()),
            }
        }
        // The verdict applies up to this packet number, and the numbers start at 1.
        let verdict = [libc::NF_REPEAT, i32::MAX].map(i32::to_be_bytes);
        let mut attributes = Vec::new();
        attribute(&mut attributes, 2, verdict.as_flattened());
        let message = request(VERDICT_FOR_ALL, 0, 0, QUEUE_NUMBER, &attributes);
        send(socket, &message, MsgFlags::empty())?;
        Ok(())
    }
}

/// Creates the kernel's queue, and returns its socket.
fn bind() -> io::Result<OwnedFd> {
    const BIND: [u8; 4] = [1, 0, 0, 0];
    const COPY_ONLY_METADATA: [u8; 5] = [0, 0, 0, 0, 1];
    let socket = nfnetlink::open()?;
    // A rootless node gets no more than `net.core.rmem_max`.
    setsockopt(&socket, sockopt::RcvBufForce, &BUFFER_BYTES)
        .or_else(|_| setsockopt(&socket, sockopt::RcvBuf, &BUFFER_BYTES))?;
    let mut attributes = Vec::new();
    attribute(&mut attributes, 1, &BIND);
    attribute(&mut attributes, 2, &COPY_ONLY_METADATA);
    attribute(&mut attributes, 3, &MAX_PACKETS.to_be_bytes());
    let message = request(CONFIGURE, libc::NLM_F_ACK, 0, QUEUE_NUMBER, &attributes);
    nfnetlink::exchange(&socket, &message)?;
    Ok(socket)
}

fn tables() -> impl Iterator<Item = Table> {
    let families = [
        Some(libc::NFPROTO_IPV4),
        has_ipv6().then_some(libc::NFPROTO_IPV6),
    ];
    families.into_iter().flatten().map(|family| Table {
        name: "wharfie_queue",
        family,
    })
}

fn empty_tables() -> Vec<BatchMessage> {
    let mut messages = Vec::new();
    for table in tables() {
        messages.extend([table.add_owned(), table.add_chain(FILTER, None)]);
        for (chain, number) in CHAINS {
            let hook = Hook {
                kind: "filter",
                number,
                priority: PRIORITY,
            };
            messages.push(table.add_chain(chain, Some(hook)));
            messages.push(table.append(chain, Rule::default().opens_connection().goto(FILTER)));
        }
    }
    messages
}
