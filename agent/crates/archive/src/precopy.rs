//! Copies a file tree while programs write to it, so that they have to stop only for the last changes.
//!
//! ```text
//!                 programs run              │ programs have stopped
//! Sender     contents ─► changed blocks ─► … ─► changed blocks, names and attributes
//! receive    a pool of numbered files          each file moves from the pool to its name
//! ```
//!
//! The early passes carry no names. Renames, deletions and changed attributes therefore need no
//! handling: the last pass is an ordinary [exact archive](super::pack::pack_exactly) whose files
//! are already there. The whole stream is one tar archive, with [instructions](instruction) as additional
//! entries. It is never stored.
//!
//! rsync would be another program on each node, and its quick check misses writes through `mmap`.

mod blocks;
mod instruction;
mod receiver;
mod sender;

pub use self::receiver::receive;
pub use self::sender::Sender;

#[cfg(test)]
mod tests;
