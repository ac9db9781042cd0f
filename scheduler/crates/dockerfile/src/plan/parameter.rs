//! Build parameters: the arguments, secrets and SSH agents that a target's stages refer to.

use std::ops::Range;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParameterKind {
    Arg,
    Secret,
    Ssh,
}

/// An external input to a build.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parameter {
    pub kind: ParameterKind,
    pub name: String,
    /// The value of an argument in this build.
    pub value: String,
    /// The description from the comment above the instruction.
    pub description: String,
    /// Whether the build fails without the parameter.
    pub required: bool,
    pub range: Range<usize>,
}
