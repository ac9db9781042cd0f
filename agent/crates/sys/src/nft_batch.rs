//! Encodes nftables tables, chains and rules as netlink messages. Pure.
//!
//! This is used for the rules in container namespaces, which change with every start and update.
//! `nft` takes 15 ms or more per namespace, whereas the kernel takes 0.1 ms for the messages. The
//! host's own rules are passed to `nft` as text.
//!
//! A rule is a list of expressions. One loads a value into a register, and the next compares or
//! uses it.
//!
//! Source: `include/uapi/linux/netfilter/nf_tables.h`, which names the numbered attributes below.

use std::net::IpAddr;

use super::nfnetlink::{BatchMessage, attribute, nested, request, zero_terminated};

/// `NFNL_SUBSYS_NFTABLES`.
pub const SUBSYSTEM: u16 = 10;

const NEW_TABLE: u16 = SUBSYSTEM << 8;
const GET_TABLE: u16 = SUBSYSTEM << 8 | 1;
const DELETE_TABLE: u16 = SUBSYSTEM << 8 | 2;
const NEW_CHAIN: u16 = SUBSYSTEM << 8 | 3;
const DELETE_CHAIN: u16 = SUBSYSTEM << 8 | 5;
const NEW_RULE: u16 = SUBSYSTEM << 8 | 6;
const DELETE_RULES: u16 = SUBSYSTEM << 8 | 8;

const VERDICT_REGISTER: u32 = 0;
const REGISTER: u32 = 1;

/// A table of one address family. Its methods return the messages that change it.
#[derive(Clone, Copy, Debug)]
pub struct Table {
    pub name: &'static str,
    /// `NFPROTO_IPV4` or `NFPROTO_IPV6`.
    pub family: i32,
}

/// The position of a base chain in the packet path.
#[derive(Clone, Copy, Debug)]
pub struct Hook {
    /// `filter` or `nat`.
    pub kind: &'static str,
    /// The hook number, such as `NF_INET_LOCAL_OUT`.
    pub number: i32,
    pub priority: i32,
}

impl Table {
    /// Returns a request that fails with `ENOENT` if the table does not exist.
    pub fn query(self) -> Vec<u8> {
        let message = self.message(GET_TABLE, 0, &[]);
        request(message.kind, 0, message.family, 0, &message.attributes)
    }

    /// Adds the table, keeping it if it already exists.
    pub fn add(self) -> BatchMessage {
        self.message(NEW_TABLE, libc::NLM_F_CREATE, &[])
    }

    /// Adds a table that belongs to the sending socket. No other program can change it, and the kernel deletes it when the
    /// socket is closed. Needs Linux 5.12.
    pub fn add_owned(self) -> BatchMessage {
        const NFT_TABLE_F_OWNER: u32 = 2;
        self.message(
            NEW_TABLE,
            libc::NLM_F_CREATE,
            &numbers(&[(2, NFT_TABLE_F_OWNER)]),
        )
    }

    pub fn delete(self) -> BatchMessage {
        self.message(DELETE_TABLE, 0, &[])
    }

    /// Deletes the rules of all chains.
    pub fn flush(self) -> BatchMessage {
        self.message(DELETE_RULES, 0, &[])
    }

    /// Adds a chain, keeping it if it already exists. Without a hook, the chain is only reachable
    /// from rules.
    pub fn add_chain(self, chain: &str, hook: Option<Hook>) -> BatchMessage {
        let mut attributes = text(3, chain);
        if let Some(hook) = hook {
            let place = [(1, hook.number), (2, hook.priority)];
            let place = place.map(|(kind, number)| (kind, number.cast_unsigned()));
            nested(&mut attributes, 4, &numbers(&place));
            attributes.extend(text(7, hook.kind));
        }
        self.message(NEW_CHAIN, libc::NLM_F_CREATE, &attributes)
    }

    /// Deletes the rules of a chain.
    pub fn flush_chain(self, chain: &str) -> BatchMessage {
        self.message(DELETE_RULES, 0, &text(2, chain))
    }

    /// Deletes a chain and its rules. No rule may reference it.
    pub fn delete_chain(self, chain: &str) -> BatchMessage {
        self.message(DELETE_CHAIN, 0, &text(3, chain))
    }

    /// Adds a rule after the last rule of a chain.
    pub fn append(self, chain: &str, rule: Rule) -> BatchMessage {
        self.add_rule(chain, rule, libc::NLM_F_APPEND)
    }

    /// Adds a rule before the first rule of a chain.
    pub fn insert(self, chain: &str, rule: Rule) -> BatchMessage {
        self.add_rule(chain, rule, 0)
    }

    fn add_rule(self, chain: &str, rule: Rule, flags: i32) -> BatchMessage {
        let mut attributes = text(2, chain);
        nested(&mut attributes, 4, &rule.0);
        self.message(NEW_RULE, libc::NLM_F_CREATE | flags, &attributes)
    }

    fn message(self, kind: u16, flags: i32, attributes: &[u8]) -> BatchMessage {
        BatchMessage {
            kind,
            flags,
            family: self.family as u8,
            attributes: [&text(1, self.name), attributes].concat(),
        }
    }
}

/// A field of a packet, by its offset in bytes.
#[derive(Clone, Copy, Debug)]
pub enum Field {
    Network(u32),
    Transport(u32),
}

impl Field {
    fn base_and_offset(self) -> (u32, u32) {
        match self {
            Self::Network(offset) => (1, offset),
            Self::Transport(offset) => (2, offset),
        }
    }
}

/// A list of conditions followed by an action. Each method's comment quotes what `nft list` shows
/// for it.
#[derive(Clone, Debug, Default)]
pub struct Rule(Vec<u8>);

impl Rule {
    /// `ip saddr 127.0.0.11`, `th dport 53`
    pub fn field_is(self, field: Field, expected: &[u8]) -> Self {
        let (base, offset) = field.base_and_offset();
        let length = expected.len() as u32;
        let load = numbers(&[(1, REGISTER), (2, base), (3, offset), (4, length)]);
        self.with("payload", &load).equals(expected)
    }

    /// `ip daddr 10.1.0.9`, in a table of the address's family.
    pub fn destination_is(self, address: IpAddr) -> Self {
        let offset = if address.is_ipv4() { 16 } else { 24 };
        self.field_is(Field::Network(offset), &octets(address))
    }

    /// `ip saddr 10.1.0.9`, in a table of the address's family.
    pub fn source_is(self, address: IpAddr) -> Self {
        let offset = if address.is_ipv4() { 12 } else { 8 };
        self.field_is(Field::Network(offset), &octets(address))
    }

    /// `fib daddr type local`
    pub fn destination_is_local(self) -> Self {
        const ADDRESS_TYPE: u32 = 3;
        const OF_DESTINATION: u32 = 1 << 1;
        let lookup = numbers(&[(1, REGISTER), (2, ADDRESS_TYPE), (3, OF_DESTINATION)]);
        (self.with("fib", &lookup)).equals(&u32::from(libc::RTN_LOCAL).to_ne_bytes())
    }

    /// `tcp flags & (syn | ack) == syn`
    pub fn opens_connection(self) -> Self {
        const SYN: u8 = 0x02;
        const ACK: u8 = 0x10;
        let (base, offset) = Field::Transport(13).base_and_offset();
        let load = numbers(&[(1, REGISTER), (2, base), (3, offset), (4, 1)]);
        let flags = self.protocol_is(libc::IPPROTO_TCP).with("payload", &load);
        flags.masked(&[SYN | ACK]).equals(&[SYN])
    }

    /// `meta l4proto tcp`
    pub fn protocol_is(self, protocol: i32) -> Self {
        self.meta(libc::NFT_META_L4PROTO).equals(&[protocol as u8])
    }

    /// `oif "lo"`: the loopback interface has the index 1 in each namespace.
    pub fn leaves_by_loopback(self) -> Self {
        self.meta(libc::NFT_META_OIF).equals(&1_u32.to_ne_bytes())
    }

    /// `iif 0`: a packet that was sent from this namespace has no input interface.
    pub fn is_sent_locally(self) -> Self {
        self.meta(libc::NFT_META_IIF).equals(&0_u32.to_ne_bytes())
    }

    /// `ct status dnat`
    pub fn has_dnat(self) -> Self {
        const IPS_DST_NAT: u32 = 1 << 5;
        let load = numbers(&[(1, REGISTER), (2, libc::NFT_CT_STATUS.cast_unsigned())]);
        let masked = self.with("ct", &load).masked(&IPS_DST_NAT.to_ne_bytes());
        masked.compare(libc::NFT_CMP_NEQ, &[0; 4])
    }

    /// `numgen inc mod 3 0`: the first of every `count` packets that reach this rule.
    pub fn one_in(self, count: u32) -> Self {
        let incremental = numbers(&[(1, REGISTER), (2, count), (3, 0)]);
        self.with("numgen", &incremental).equals(&[0; 4])
    }

    /// `th dport set 4`. `checksum` is the offset of the checksum in the field's header.
    pub fn set_field(self, field: Field, value: &[u8], checksum: u32) -> Self {
        const INTERNET_CHECKSUM: u32 = 1;
        let (base, offset) = field.base_and_offset();
        let write = [
            (2, base),
            (3, offset),
            (4, value.len() as u32),
            (5, REGISTER),
            (6, INTERNET_CHECKSUM),
            (7, checksum),
        ];
        self.load(value).with("payload", &numbers(&write))
    }

    /// `goto to_10_1_0_9`
    pub fn goto(self, chain: &str) -> Self {
        let mut verdict = numbers(&[(1, libc::NFT_GOTO.cast_unsigned())]);
        verdict.extend(text(2, chain));
        self.verdict(&verdict)
    }

    /// `accept`
    pub fn accept(self) -> Self {
        self.verdict(&numbers(&[(1, libc::NF_ACCEPT.cast_unsigned())]))
    }

    /// `queue num 7 bypass`
    pub fn queue(self, number: u16) -> Self {
        const BYPASS: u16 = 1;
        let mut queue = Vec::new();
        attribute(&mut queue, 1, &number.to_be_bytes());
        attribute(&mut queue, 3, &BYPASS.to_be_bytes());
        self.with("queue", &queue)
    }

    /// Like [`Self::queue`], through the `NFQUEUE` target of iptables (`struct xt_NFQ_info_v3`).
    pub fn queue_with_xtables(self, number: u16) -> Self {
        let (queues, bypass, padding) = (1, 1, 0);
        let info = [number, queues, bypass, padding].map(u16::to_ne_bytes);
        let mut target = [text(1, "NFQUEUE"), numbers(&[(2, 3)])].concat();
        attribute(&mut target, 3, info.as_flattened());
        self.with("target", &target)
    }

    /// `dnat to 10.1.0.2`
    pub fn dnat(self, address: IpAddr) -> Self {
        self.nat(libc::NFT_NAT_DNAT, address)
    }

    /// `snat to 10.1.0.2`
    pub fn snat(self, address: IpAddr) -> Self {
        self.nat(libc::NFT_NAT_SNAT, address)
    }

    fn nat(self, kind: i32, address: IpAddr) -> Self {
        let family = match address {
            IpAddr::V4(_) => libc::NFPROTO_IPV4,
            IpAddr::V6(_) => libc::NFPROTO_IPV6,
        };
        let (kind, family) = (kind.cast_unsigned(), family.cast_unsigned());
        let nat = numbers(&[(1, kind), (2, family), (3, REGISTER)]);
        self.load(&octets(address)).with("nat", &nat)
    }

    /// `dnat to :4`, in an IPv4 table.
    pub fn dnat_port(self, port: u16) -> Self {
        let (kind, family) = (libc::NFT_NAT_DNAT, libc::NFPROTO_IPV4);
        let nat = [
            (1, kind.cast_unsigned()),
            (2, family.cast_unsigned()),
            (5, REGISTER),
        ];
        self.load(&port.to_be_bytes()).with("nat", &numbers(&nat))
    }

    /// `masquerade`
    pub fn masquerade(self) -> Self {
        self.with("masq", &[])
    }

    /// `reject with tcp reset`
    pub fn reject_with_reset(self) -> Self {
        let kind = libc::NFT_REJECT_TCP_RST.cast_unsigned();
        self.with("reject", &numbers(&[(1, kind)]))
    }

    /// `reject`, with an ICMP "destination unreachable" message that has this code.
    pub fn reject_with_icmp(self, code: u8) -> Self {
        let mut reject = numbers(&[(1, libc::NFT_REJECT_ICMP_UNREACH.cast_unsigned())]);
        attribute(&mut reject, 2, &[code]);
        self.with("reject", &reject)
    }

    fn verdict(self, verdict: &[u8]) -> Self {
        let (mut data, mut immediate) = (Vec::new(), numbers(&[(1, VERDICT_REGISTER)]));
        nested(&mut data, 2, verdict);
        nested(&mut immediate, 2, &data);
        self.with("immediate", &immediate)
    }

    fn masked(self, mask: &[u8]) -> Self {
        let mut bitwise = numbers(&[(1, REGISTER), (2, REGISTER), (3, mask.len() as u32)]);
        bitwise.extend(data(4, mask));
        bitwise.extend(data(5, &vec![0; mask.len()]));
        self.with("bitwise", &bitwise)
    }

    fn meta(self, key: i32) -> Self {
        self.with("meta", &numbers(&[(1, REGISTER), (2, key.cast_unsigned())]))
    }

    fn load(self, value: &[u8]) -> Self {
        let immediate = [numbers(&[(1, REGISTER)]), data(2, value)].concat();
        self.with("immediate", &immediate)
    }

    fn equals(self, expected: &[u8]) -> Self {
        self.compare(libc::NFT_CMP_EQ, expected)
    }

    fn compare(self, operation: i32, value: &[u8]) -> Self {
        let operands = numbers(&[(1, REGISTER), (2, operation.cast_unsigned())]);
        self.with("cmp", &[operands, data(3, value)].concat())
    }

    fn with(mut self, name: &str, attributes: &[u8]) -> Self {
        let mut expression = text(1, name);
        nested(&mut expression, 2, attributes);
        nested(&mut self.0, 1, &expression);
        self
    }
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

fn text(kind: u16, value: &str) -> Vec<u8> {
    let mut encoded = Vec::new();
    attribute(&mut encoded, kind, &zero_terminated(value));
    encoded
}

fn numbers(all: &[(u16, u32)]) -> Vec<u8> {
    let mut encoded = Vec::new();
    for (kind, number) in all {
        attribute(&mut encoded, *kind, &number.to_be_bytes());
    }
    encoded
}

/// Encodes a value as a `struct nft_data`.
fn data(kind: u16, bytes: &[u8]) -> Vec<u8> {
    let (mut value, mut encoded) = (Vec::new(), Vec::new());
    attribute(&mut value, 1, bytes);
    nested(&mut encoded, kind, &value);
    encoded
}
