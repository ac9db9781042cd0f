//! The results that a client requests: an image in this node's store, or files that are sent to the client.
//!
//! | `--output` | destination |
//! |---|---|
//! | `type=image`, none | the store, and with `push=true` a registry |
//! | `type=docker`, `type=oci` | a file on the client: an archive of the image |
//! | `type=tar` | a file on the client: the files of the image |
//! | `type=local` | a directory on the client ([`file_send`](crate::file_send)) |

use std::collections::BTreeMap;

use wharfie_image::annotations::Annotations;

use crate::grpc::Status;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OutputKind {
    Image { is_pushed: bool },
    Archive,
    Tar,
    Directory,
}

#[derive(Clone, Debug)]
pub struct Output {
    pub(crate) kind: OutputKind,
    /// The names of the image.
    pub(crate) names: Vec<String>,
    pub(crate) annotations: Annotations,
}

impl Output {
    pub fn new(kind: &str, attributes: &BTreeMap<String, String>) -> Result<Self, Status> {
        refuse_unsupported(attributes)?;
        let is_set = |name: &str| attributes.get(name).is_some_and(|value| value == "true");
        let kind = match kind {
            "moby" | "image" | "" => OutputKind::Image {
                is_pushed: is_set("push"),
            },
            "docker" | "oci" => OutputKind::Archive,
            "tar" => OutputKind::Tar,
            "local" => OutputKind::Directory,
            other => {
                return Err(Status::unimplemented(format!(
                    "output type {other} is not supported: use image, docker, oci, tar or local"
                )));
            }
        };
        let names = attributes
            .get("name")
            .map(String::as_str)
            .unwrap_or_default();
        let names = names.split(',').filter(|name| !name.is_empty());
        Ok(Self {
            kind,
            names: names.map(str::to_owned).collect(),
            annotations: annotations(attributes)?,
        })
    }

    /// Returns the names to tag the image with in the store.
    pub fn stored_names(&self) -> &[String] {
        match self.kind {
            OutputKind::Image { .. } => &self.names,
            OutputKind::Archive | OutputKind::Tar | OutputKind::Directory => &[],
        }
    }

    pub(crate) fn pushed_names(&self) -> &[String] {
        match self.kind {
            OutputKind::Image { is_pushed: true } => &self.names,
            _ => &[],
        }
    }
}

/// Rejects attributes that ask for a different result than the client would get. Runs before the
/// build.
fn refuse_unsupported(attributes: &BTreeMap<String, String>) -> Result<(), Status> {
    for (name, value) in attributes {
        let advice = match (name.as_str(), value.as_str()) {
            ("compression", value) if value != "gzip" => "layers are compressed with gzip",
            ("tar", "false") => "write an archive, and unpack it",
            ("push-by-digest", "true") => "push a tag",
            _ => continue,
        };
        return Err(Status::unimplemented(format!(
            "output option {name}={value} is not supported: {advice}"
        )));
    }
    Ok(())
}

/// Parses the `annotation.KEY` and `annotation-LEVEL.KEY` attributes.
fn annotations(attributes: &BTreeMap<String, String>) -> Result<Annotations, Status> {
    let mut annotations = Annotations::default();
    for (name, value) in attributes {
        if let Some((level, key)) = name
            .strip_prefix("annotation")
            .and_then(|rest| rest.split_once('.'))
        {
            annotations
                .insert(level.trim_start_matches('-'), key, value)
                .map_err(Status::invalid)?;
        }
    }
    Ok(annotations)
}
