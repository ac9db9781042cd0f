//! A container's attachment to one network.

use wharfie_model::assignment::{AssignedInterface, AssignedNetwork};

/// An interface to create, and its network.
#[derive(Clone, Copy, Debug)]
pub struct Endpoint<'a> {
    pub interface: &'a AssignedInterface,
    pub network: &'a AssignedNetwork,
}
