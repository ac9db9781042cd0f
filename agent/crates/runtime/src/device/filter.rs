//! The device filter of cgroup v2: an eBPF program that the kernel runs at each open and mknod.
//!
//! The program keeps the requested permissions that are still undecided, and tests the rules from the
//! last to the first; each matching rule decides the permissions that it names:
//!
//! ```text
//! r3 = requested permissions
//! for each rule, last first:     other device?          next rule
//!                     allow:     r3 &= !permissions     r3 == 0?  allowed
//!                     deny:      r3 & permissions?      denied
//! denied
//! ```
//!
//! Source: kernel `include/uapi/linux/bpf.h` (`bpf_cgroup_dev_ctx`), `instruction-set.rst`.
#![allow(unsafe_code)]

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};

use super::{DeviceAccess, DeviceRule};
use crate::oci::DeviceKind;

const BLOCK: i32 = 1;
const CHAR: i32 = 2;

const RETURN: u8 = 0;
const CONTEXT: u8 = 1;
const KIND: u8 = 2;
const WANTED: u8 = 3;
const MAJOR: u8 = 4;
const MINOR: u8 = 5;

const LOAD_U32: u8 = 0x61;
const MOVE: u8 = 0xbf;
const MOVE_IMMEDIATE: u8 = 0xb7;
const AND_IMMEDIATE: u8 = 0x57;
const SHIFT_RIGHT: u8 = 0x77;
const JUMP_UNLESS_EQUAL: u8 = 0x56;
const JUMP_IF_ANY_BIT: u8 = 0x46;
const JUMP: u8 = 0x05;
const EXIT: u8 = 0x95;

/// Compiles the rules. The last match wins, and without any rule all access is denied.
pub fn program(rules: &[DeviceRule]) -> Vec<u64> {
    let mut program = vec![
        instruction(LOAD_U32, KIND, CONTEXT, 0, 0),
        instruction(MOVE, WANTED, KIND, 0, 0),
        instruction(AND_IMMEDIATE, KIND, 0, 0, 0xffff),
        instruction(SHIFT_RIGHT, WANTED, 0, 0, 16),
        instruction(LOAD_U32, MAJOR, CONTEXT, 4, 0),
        instruction(LOAD_U32, MINOR, CONTEXT, 8, 0),
    ];
    for rule in rules.iter().rev() {
        program.extend(compile_rule(rule));
    }
    program.extend(return_value(0));
    program
}

fn compile_rule(rule: &DeviceRule) -> Vec<u64> {
    let permissions = i32::from(rule.permissions.bits());
    let decision = match rule.access {
        DeviceAccess::Allow => vec![
            instruction(AND_IMMEDIATE, WANTED, 0, 0, !permissions),
            instruction(JUMP_UNLESS_EQUAL, WANTED, 0, 2, 0),
        ],
        DeviceAccess::Deny => vec![
            instruction(JUMP_IF_ANY_BIT, WANTED, 0, 1, permissions),
            instruction(JUMP, 0, 0, 2, 0),
        ],
    };
    let kind = match rule.kind {
        DeviceKind::All => None,
        DeviceKind::Block => Some(BLOCK),
        DeviceKind::Char => Some(CHAR),
    };
    // Device numbers have at most 20 bits, so the cast keeps their value.
    let conditions: Vec<(u8, i32)> = [
        (KIND, kind),
        (MAJOR, rule.major.map(u32::cast_signed)),
        (MINOR, rule.minor.map(u32::cast_signed)),
    ]
    .into_iter()
    .filter_map(|(register, expected)| Some((register, expected?)))
    .collect();
    let result = return_value(i32::from(rule.access == DeviceAccess::Allow));
    let behind_conditions = decision.len() + result.len();
    let mut block = Vec::new();
    for (index, (register, expected)) in conditions.iter().enumerate() {
        // At most two more conditions and four instructions lie between here and the next rule.
        let distance = (conditions.len() - index - 1 + behind_conditions) as i16;
        block.push(instruction(
            JUMP_UNLESS_EQUAL,
            *register,
            0,
            distance,
            *expected,
        ));
    }
    block.extend(decision);
    block.extend(result);
    block
}

fn return_value(value: i32) -> [u64; 2] {
    [
        instruction(MOVE_IMMEDIATE, RETURN, 0, 0, value),
        instruction(EXIT, 0, 0, 0, 0),
    ]
}

/// Encodes one instruction: opcode, registers, offset and constant, from the lowest byte up.
fn instruction(opcode: u8, to: u8, from: u8, offset: i16, constant: i32) -> u64 {
    let registers = if cfg!(target_endian = "little") {
        to | from << 4
    } else {
        to << 4 | from
    };
    let mut bytes = [opcode, registers, 0, 0, 0, 0, 0, 0];
    bytes[2..4].copy_from_slice(&offset.to_ne_bytes());
    bytes[4..8].copy_from_slice(&constant.to_ne_bytes());
    u64::from_ne_bytes(bytes)
}

const BPF_PROG_LOAD: libc::c_int = 5;
const BPF_PROG_ATTACH: libc::c_int = 8;
const BPF_PROG_TYPE_CGROUP_DEVICE: u32 = 15;
const BPF_CGROUP_DEVICE: u32 = 6;
const BPF_F_ALLOW_MULTI: u32 = 2;

/// The leading fields of `union bpf_attr` for `BPF_PROG_LOAD`. The kernel treats the rest as zero.
#[repr(C)]
#[derive(Default)]
struct LoadAttributes {
    kind: u32,
    instruction_count: u32,
    instructions: u64,
    license: u64,
    log_level: u32,
    log_size: u32,
    log: u64,
    kernel_version: u32,
    flags: u32,
    name: [u8; 16],
}

#[repr(C)]
struct AttachAttributes {
    target: u32,
    program: u32,
    kind: u32,
    flags: u32,
}

/// Loads a program into the kernel, which verifies it. Needs `CAP_SYS_ADMIN`, or `CAP_BPF` and
/// `CAP_NET_ADMIN`.
pub fn load(program: &[u64]) -> io::Result<OwnedFd> {
    let mut name = [0; 16];
    name[..7].copy_from_slice(b"wharfie");
    let attributes = LoadAttributes {
        kind: BPF_PROG_TYPE_CGROUP_DEVICE,
        instruction_count: u32::try_from(program.len()).map_err(io::Error::other)?,
        instructions: program.as_ptr() as u64,
        license: c"Apache-2.0".as_ptr() as u64,
        name,
        ..LoadAttributes::default()
    };
    let fd = bpf(BPF_PROG_LOAD, &attributes)?;
    let fd = i32::try_from(fd).map_err(io::Error::other)?;
    // SAFETY: the kernel has just created this descriptor, and no other code knows its number.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Attaches a loaded program to a cgroup directory, in addition to programs attached earlier (all of
/// them must allow an access). It stays attached until the cgroup is removed.
pub fn attach(cgroup: BorrowedFd<'_>, program: BorrowedFd<'_>) -> io::Result<()> {
    let attributes = AttachAttributes {
        target: cgroup.as_raw_fd().cast_unsigned(),
        program: program.as_raw_fd().cast_unsigned(),
        kind: BPF_CGROUP_DEVICE,
        flags: BPF_F_ALLOW_MULTI,
    };
    bpf(BPF_PROG_ATTACH, &attributes).map(|_| ())
}

fn bpf<T>(command: libc::c_int, attributes: &T) -> io::Result<libc::c_long> {
    // SAFETY: `attributes` is a plain structure that outlives the call, and its size is passed. The
    // addresses in it point to memory that the callers above hold.
    let result =
        unsafe { libc::syscall(libc::SYS_bpf, command, attributes, std::mem::size_of::<T>()) };
    if result < 0 {
        Err(io::Error::last_os_error())
    } else {
        Ok(result)
    }
}

#[cfg(test)]
mod tests;
