//! Decides which images the cluster needs, and which nodes keep them.
//!
//! | module | question | who acts on the answer |
//! |---|---|---|
//! | `copies` | Which images must a node have, although it may not run them? | the node, through its assignment |
//! | `needs` | Which images must no node remove? | garbage collection and `image prune` |
//! | `retired` | Which images has a stack outlived? | garbage collection |
//!
//! A node asks a manager about the needs when it is about to remove something. They are not part of the
//! assignment: any node may hold any image, so each deployment would change the assignment of every node.

mod copies;
mod needs;
mod retired;

pub use self::copies::{UnregisteredImage, assigned, unregistered};
pub use self::needs::{Needs, needs};
pub(crate) use self::retired::retire;

#[cfg(test)]
mod tests;
