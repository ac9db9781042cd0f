//! Sends a project's files to its stack directory, asks about data, and tells the user what stays as it is.

use std::io;
use std::path::{Path, PathBuf};

use hyper::Method;
use tokio_util::io::SyncIoBridge;
use wharfie_api_types::x::build::FileName;
use wharfie_api_types::x::project_files::{CompareAnswer, CompareRequest, SkippedFiles};
use wharfie_client::{Client, body_of, url};
use wharfie_model::quantity::plural;
use wharfie_model::stack::Stack;
use wharfie_model::stack_directory;
use wharfie_output as output;
use wharfie_project_files::{DataSize, Error, Scan};

use crate::converge::stack_path;
use crate::error::CliError;

/// Size of the buffer for data waiting on a slow connection.
const BUFFER_BYTES: usize = 256 << 10;

/// The files that a stack needs in its directory.
pub struct ProjectFiles {
    scan: Scan,
    stack: Stack,
    project_directory: PathBuf,
}

impl ProjectFiles {
    pub(super) fn new(scan: Scan, stack: &Stack, project_directory: PathBuf) -> Self {
        let stack = Stack {
            name: stack.name.clone(),
            services: stack.services.clone(),
            working_dir: stack.working_dir.clone(),
            written_paths: stack.written_paths.clone(),
            ..Stack::default()
        };
        Self {
            scan,
            stack,
            project_directory,
        }
    }

    /// Prints what [`Self::send`] would do.
    pub async fn preview(&self, client: &Client) -> Result<(), CliError> {
        let answer = self.compare(client).await?;
        if let Some(changes) = self.describe_changes(&answer) {
            output::note(format!("project files: {changes}"));
        }
        for (path, size) in self.new_data(&answer) {
            if !size.is_empty() {
                let data = self.describe_data(&path, size);
                output::note(format!("{data}. `up` asks whether to copy them."));
            }
        }
        self.report(&answer, &answer.comparison.skipped);
        Ok(())
    }

    /// Brings the stack directory up to date. `copies_data` gets a description of each path's data, before anything changes.
    pub async fn send(
        mut self,
        client: &Client,
        copies_data: impl Fn(&str) -> Result<bool, CliError>,
    ) -> Result<(), CliError> {
        let answer = self.compare(client).await?;
        for (path, size) in self.new_data(&answer) {
            if size.is_empty() || copies_data(&self.describe_data(&path, size))? {
                self.scan.copy_data(&path)?;
            } else {
                self.scan.skip_data(&path);
            }
        }
        if !self.scan.differs(&answer.comparison) {
            self.report(&answer, &answer.comparison.skipped);
            return Ok(());
        }
        if let Some(changes) = self.describe_changes(&answer) {
            output::note(format!("transferring project files: {changes}"));
        }
        let path = stack_path(&self.stack.name, "/files");
        let path = url(&path, &[("node", answer.node.as_str())]);
        let (reader, writer) = tokio::io::duplex(BUFFER_BYTES);
        let packing = tokio::task::spawn_blocking(move || {
            let packed = (self.scan).upload(&answer.comparison, SyncIoBridge::new(writer));
            (self, answer, packed)
        });
        let uploaded = client.upload_json(&path, body_of(reader)).await;
        let (files, answer, packed) = packing.await.map_err(io::Error::other)?;
        match packed {
            // The node's response says why it has stopped reading.
            Ok(()) | Err(Error::Transfer(_)) => files.report(&answer, &uploaded?),
            Err(unreadable) => return Err(unreadable.into()),
        }
        Ok(())
    }

    pub(super) async fn compare(&self, client: &Client) -> Result<CompareAnswer, CliError> {
        let request = CompareRequest {
            stack: self.stack.clone(),
            listing: self.scan.listing().clone(),
        };
        let path = stack_path(&self.stack.name, "/plan/files");
        Ok(client.send_json(Method::POST, &path, &request).await?)
    }

    /// Returns the data of the paths that have none on the node yet.
    fn new_data(&self, answer: &CompareAnswer) -> Vec<(String, DataSize)> {
        let data = self.scan.data().into_iter();
        (data.filter(|(path, _)| answer.comparison.new_paths.contains(path))).collect()
    }

    fn describe_changes(&self, answer: &CompareAnswer) -> Option<String> {
        let (comparison, node) = (&answer.comparison, &answer.node_name);
        let files = self.scan.files_to_send(comparison);
        let mut parts = Vec::new();
        if !files.is_empty() {
            let size = output::decimal_size(files.iter().map(|(_, bytes)| bytes).sum());
            let how = if comparison.base_names.is_empty() {
                ""
            } else {
                " (as a delta)"
            };
            let count = plural(files.len(), "file");
            parts.push(format!("{count}, {size}{how} to node {node}"));
        }
        if !comparison.deleted.is_empty() {
            let count = plural(comparison.deleted.len(), "read-only file");
            parts.push(format!("{count} to delete on node {node}"));
        }
        (!parts.is_empty()).then(|| parts.join(", and "))
    }

    fn describe_data(&self, path: &str, size: DataSize) -> String {
        format!(
            "{} has {}{} ({}) that Git does not track",
            self.shown(path.as_ref()),
            if size.is_partial { "at least " } else { "" },
            plural(size.files, "file"),
            output::decimal_size(size.bytes)
        )
    }

    fn report(&self, answer: &CompareAnswer, skipped: &SkippedFiles) {
        let (node, directory) = (&answer.node_name, stack_directory::of(&self.stack.name));
        for name in skipped.conflicts.iter().map(FileName::as_path) {
            output::note(format!(
                "warning: {} is not updated, because it has changed on node {node} too. To use yours, copy it to {directory}/{} there. To keep the node's, copy that into your project.",
                self.shown(name),
                name.display()
            ));
        }
        // A file that has become data is not listed either.
        let is_gone = |name: &&Path| {
            (self.scan.path_of(name)).is_some_and(|path| path.symlink_metadata().is_err())
        };
        for name in (skipped.unlisted.iter().map(FileName::as_path)).filter(is_gone) {
            output::note(format!(
                "warning: {} is no longer in the project, but containers still see it. To remove it, delete {directory}/{} on node {node}.",
                self.shown(name),
                name.display()
            ));
        }
        for (path, size) in self.scan.data() {
            if !size.is_empty() && !answer.comparison.new_paths.contains(&path) {
                let data = self.describe_data(&path, size);
                output::note(format!(
                    "{data}. They are not sent, because node {node} already has its own data there."
                ));
            }
        }
    }

    /// Returns the path of a name on this machine, as short as a Compose file would write it.
    fn shown(&self, name: &Path) -> String {
        let path = self.scan.path_of(name).unwrap_or_else(|| name.to_owned());
        match path.strip_prefix(&self.project_directory) {
            Ok(relative) => format!("./{}", relative.display()),
            Err(_) => path.display().to_string(),
        }
    }
}
