//! `--output`: a result that goes to a file or a directory instead of the image store.
//!
//! ```text
//! DIRECTORY                     the files of the image
//! type=tar,dest=FILE            the same as an archive; `-` is standard output
//! type=oci,dest=FILE            the image as an archive
//! type=image, type=registry     the store, a registry
//! ```

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use hyper::Method;
use wharfie_api_types::docker::image::{ImageInspect, ImageSummary};
use wharfie_client::{Client, url};
use wharfie_output as output;

use super::Built;
use crate::download::download;
use crate::error::CliError;

#[derive(Clone, Debug, PartialEq, Eq)]
enum Kind {
    Image {
        is_pushed: bool,
    },
    Nothing,
    Directory(PathBuf),
    /// A tar archive, written to standard output if there is no path.
    Tar(Option<PathBuf>),
    Archive(Option<PathBuf>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination {
    kind: Kind,
    /// The `name=…` field, equivalent to `--tag`.
    name: Option<String>,
}

/// Image names for a build's result.
#[derive(Debug, PartialEq, Eq)]
pub struct Names {
    /// Names in the node's image store.
    pub stored: Vec<String>,
    pub pushed: Vec<String>,
}

impl Names {
    /// Collects the names. `tags` apply to all outputs, `name=` only to its own output.
    /// `pushes_all` is `--push`.
    pub fn of(
        tags: &[String],
        pushes_all: bool,
        outputs: &[Destination],
    ) -> Result<Self, CliError> {
        let is_pushed =
            |output: &Destination| output.is_pushed() || pushes_all && output.is_stored();
        let names = |is_meant: &dyn Fn(&Destination) -> bool| {
            let meant = outputs.iter().filter(|output| is_meant(output));
            let own = meant.filter_map(|output| output.name.as_ref());
            Vec::from_iter(tags.iter().chain(own).cloned())
        };
        let mut pushed = Vec::new();
        if pushes_all || outputs.iter().any(is_pushed) {
            pushed = names(&is_pushed);
            if pushed.is_empty() {
                return Err(CliError::new("tag is needed when pushing to registry"));
            }
        }
        let stored = names(&Destination::is_stored);
        Ok(Self { stored, pushed })
    }
}

impl Destination {
    pub fn parse(text: &str) -> Result<Self, String> {
        if !text.contains('=') {
            let kind = match text {
                "-" => Kind::Tar(None),
                path => Kind::Directory(path.into()),
            };
            return Ok(Self { kind, name: None });
        }
        let mut fields = BTreeMap::new();
        for field in text.split(',') {
            let (name, value) = (field.split_once('='))
                .ok_or_else(|| format!("invalid value '{field}' in output '{text}'"))?;
            fields.insert(name, value);
        }
        let kind = fields.remove("type");
        let kind = kind.ok_or_else(|| format!("type is required for output '{text}'"))?;
        let path = fields.remove("dest");
        let file = path.filter(|path| *path != "-").map(PathBuf::from);
        let destination = match kind {
            "local" => {
                let path = file.ok_or("an output of type local needs dest=DIRECTORY")?;
                Kind::Directory(path)
            }
            "tar" => Kind::Tar(file),
            "oci" => Kind::Archive(file),
            "docker" if path.is_some() => Kind::Archive(file),
            "docker" => Kind::Image { is_pushed: false },
            "image" => Kind::Image {
                is_pushed: fields.remove("push") == Some("true"),
            },
            "registry" => Kind::Image { is_pushed: true },
            "cacheonly" => Kind::Nothing,
            other => {
                return Err(format!(
                    "invalid output type {other}: use local, tar, oci, docker, image, registry or cacheonly"
                ));
            }
        };
        let is_image = matches!(destination, Kind::Image { .. } | Kind::Archive(_));
        let name = is_image.then(|| fields.remove("name")).flatten();
        // `SOURCE_DATE_EPOCH` already implies this.
        fields.retain(|name, value| (*name, *value) != ("rewrite-timestamp", "true"));
        match fields.keys().next() {
            None => Ok(Self {
                kind: destination,
                name: name.map(str::to_owned),
            }),
            Some(name) => Err(format!("an output of type {kind} does not support {name}")),
        }
    }

    /// Returns whether the image is kept in the store.
    pub fn is_stored(&self) -> bool {
        matches!(self.kind, Kind::Image { .. })
    }

    pub fn is_archive_file(&self) -> bool {
        matches!(self.kind, Kind::Archive(Some(_)))
    }

    fn is_pushed(&self) -> bool {
        self.kind == Kind::Image { is_pushed: true }
    }

    /// Writes the result. In an archive, the image is named with `tags` and the output's own name.
    pub async fn write(
        &self,
        client: &Client,
        built: &Built,
        tags: &[String],
    ) -> Result<(), CliError> {
        match &self.kind {
            Kind::Image { .. } | Kind::Nothing => Ok(()),
            Kind::Directory(path) => {
                for image in &built.images {
                    // A multi-platform build gets one directory per platform.
                    let directory = if built.images.len() > 1 {
                        let details = client.get(&format!("/images/{image}/json")).await?;
                        let platform = ImageInspect::platform(&details);
                        // Omit the default variant.
                        let platform = platform.replace("arm64/v8", "arm64");
                        path.join(platform.replace('/', "_"))
                    } else {
                        path.clone()
                    };
                    write_files(client, image, &directory).await?;
                }
                Ok(())
            }
            Kind::Tar(file) => {
                refuse_terminal(file.as_ref())?;
                let path = url("/x/images/files", &[("id", &built.id)]);
                download(client, &path, file.as_deref()).await
            }
            Kind::Archive(file) => {
                refuse_terminal(file.as_ref())?;
                let ids = built.images.iter().map(|id| ("id", id.as_str()));
                let names = tags
                    .iter()
                    .chain(&self.name)
                    .map(|name| ("name", name.as_str()));
                let query: Vec<_> = ids.chain(names).collect();
                download(client, &url("/x/images/archive", &query), file.as_deref()).await
            }
        }
    }
}

/// Returns the IDs of the images in the store.
pub async fn stored_images(client: &Client) -> Result<Vec<String>, CliError> {
    let images: Vec<ImageSummary> = client.get("/images/json?all=1").await?;
    Ok(images.into_iter().map(|image| image.id).collect())
}

/// Removes built images that the user did not ask to keep in the store. The build cache keeps their
/// layers.
///
/// Another build may have produced the same image, so an image is kept if it is in `before` or has
/// a name.
pub async fn remove(client: &Client, built: &Built, before: &[String]) {
    for image in built.images.iter().filter(|id| !before.contains(id)) {
        let path = format!("/images/{image}");
        let details = client.get::<ImageInspect>(&format!("{path}/json")).await;
        if details.is_ok_and(|details| details.repo_tags.is_empty()) {
            // A container may be using the image by now.
            let _ = client.call(Method::DELETE, &path).await;
        }
    }
}

async fn write_files(client: &Client, image: &str, directory: &Path) -> Result<(), CliError> {
    let archive = tempfile::NamedTempFile::new().context("cannot create a temporary file")?;
    let path = url("/x/images/files", &[("id", image)]);
    download(client, &path, Some(archive.path())).await?;
    std::fs::create_dir_all(directory)
        .with_context(|| format!("cannot create {}", directory.display()))?;
    let unpacked = wharfie_build_input::unpack_files(std::fs::File::open(&archive)?, directory);
    unpacked.map_err(|error| CliError::new(error.to_string()))
}

fn refuse_terminal(file: Option<&PathBuf>) -> Result<(), CliError> {
    if file.is_none() && output::stdout_is_terminal() {
        return Err(
            CliError::new("refusing to write a tar archive to a terminal")
                .hint("Specify a file with dest=FILE, or redirect the output."),
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_name_applies_only_to_that_output() {
        let outputs = [
            "type=oci,dest=f,name=file",
            "type=docker,name=here",
            "type=registry,name=far",
        ];
        let outputs = outputs.map(|text| Destination::parse(text).unwrap());
        let names = Names::of(&["all".to_owned()], false, &outputs).unwrap();
        assert_eq!(names.stored, ["all", "here", "far"]);
        assert_eq!(names.pushed, ["all", "far"]);
        assert!(Names::of(&[], true, &outputs[..1]).is_err());
    }

    #[test]
    fn outputs_are_parsed_as_in_buildx() {
        let parse = |text: &str| Destination::parse(text).map(|output| output.kind);
        assert_eq!(parse("out"), Ok(Kind::Directory("out".into())));
        assert_eq!(parse("-"), Ok(Kind::Tar(None)));
        let file = Some(PathBuf::from("a.tar"));
        assert_eq!(parse("type=tar,dest=a.tar"), Ok(Kind::Tar(file.clone())));
        assert_eq!(parse("type=docker,dest=a.tar"), Ok(Kind::Archive(file)));
        assert!(Destination::parse("type=registry").unwrap().is_pushed());
        let named = Destination::parse("type=image,name=a:1,push=true").unwrap();
        assert_eq!(named.name.as_deref(), Some("a:1"));
        for wrong in [
            "type=tar,name=a",
            "type=local",
            "dest=a",
            "type=x",
            "type=tar,mode=delete",
        ] {
            assert!(Destination::parse(wrong).is_err(), "{wrong}");
        }
    }
}
