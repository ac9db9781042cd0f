//! The part of a scope that only a node can enforce: images, builds, and copies of project files. See
//! [`scope`](crate::scope) for the whole.

pub(super) mod build;
pub(super) mod copies;
pub(super) mod delegation;
pub(super) mod images;
