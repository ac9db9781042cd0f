//! Detaches the copies of a scope's project files from their paths on the client.
//!
//! A node mounts its own files if it has the path, and the client chooses the path. A scope's read-only mounts therefore
//! move below [`COPY_ROOT`], which no node has. That also keeps them the same when the next job has another directory.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use wharfie_model::container::{BindCopy, ContainerSpec, MountSource};
use wharfie_model::content::BIND_LABEL;
use wharfie_model::scope::{GrantKind, StackScope};
use wharfie_model::sha256::Sha256;
use wharfie_model::stack::Stack;
use wharfie_model::stack_directory::COPY_ROOT;

/// Moves the read-only mounts that have a copy. A granted path stays a path of the host.
pub(in crate::x) fn detach(scope: &StackScope, stack: &mut Stack) {
    let mut moved = BTreeMap::new();
    for service in stack.services.values_mut() {
        let container = Arc::make_mut(&mut service.container);
        for path in Vec::from_iter(container.bind_copies.keys().cloned()) {
            let relative = Path::new(&path).strip_prefix(&stack.working_dir);
            let is_granted = scope.allows(&GrantKind::BindReadOnly.of(&path));
            if let Ok(relative) = relative
                && !is_granted
            {
                let source = format!("{COPY_ROOT}{}", relative.display());
                moved.extend(move_copy(container, &stack.name, &path, source));
            }
        }
    }
    for config in stack.configs.values_mut() {
        if let Some((name, source)) = moved.get(&config.name) {
            config.name.clone_from(name);
            config.labels = BTreeMap::from([(BIND_LABEL.to_owned(), source.clone())]);
        }
    }
    let rekeyed = std::mem::take(&mut stack.configs).into_iter();
    let rekeyed = rekeyed.map(|(key, config)| match moved.get(&key) {
        Some((name, _)) => (name.clone(), config),
        None => (key, config),
    });
    stack.configs = rekeyed.collect();
}

/// Returns the former name of the copy's config, with its new name and source.
fn move_copy(
    container: &mut ContainerSpec,
    stack: &str,
    path: &str,
    source: String,
) -> Option<(String, (String, String))> {
    let BindCopy::Content { config, digest } = container.bind_copies.get(path)?.clone() else {
        return None;
    };
    // A writable mount keeps its path, under which it is refused.
    for mount in container.mounts.iter_mut().filter(|it| it.read_only) {
        if let MountSource::Bind { path: own, .. } = &mut mount.source
            && own.as_str() == path
        {
            own.clone_from(&source);
        }
    }
    let hash = hex::encode(Sha256::digest(source.as_bytes()));
    let name = format!("{stack}_bind_{}", hash.get(..12).unwrap_or_default());
    let copy = BindCopy::Content {
        config: name.clone(),
        digest,
    };
    container.bind_copies.remove(path);
    container.bind_copies.insert(source.clone(), copy);
    Some((config, (name, source)))
}
