//! Confines the builds of a scope: their contexts, options, base images, downloads and tags.
//!
//! A scope builds only from contexts that it has sent. Each has a file with the name of its stack. An upload locks that
//! file exclusively and a build locks it shared, so no directory becomes a symbolic link while a build reads it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::Path;

use nix::fcntl::{Flock, FlockArg};
use scheduler::scope::{Refusal, check_build_limits};
use url::Url;
use wharfie_build_input::cache_option::CacheStore;
use wharfie_build_input::{BuildRequest, Confinement, base_names};
use wharfie_builder::CacheMount;
use wharfie_image::{ImageError, Reference};
use wharfie_model::scope::{Grant, GrantKind, StackScope};

use super::images::{self, Admitted};
use crate::Context;
use crate::error::EngineError;
use crate::scope::image_name;

/// Keeps others from changing a context, until it is dropped.
pub(in crate::x) type ContextLock = Flock<File>;

/// Returns the key of a context, which no other stack's or administrator's key can equal.
pub(in crate::x) fn context_key(stack: &str, key: &str) -> String {
    format!("{stack}\0{key}")
}

/// Marks a context as the scope's.
pub(in crate::x) fn claim(stack: &str, copy: &CacheMount) -> io::Result<()> {
    fs::write(copy.owner(), stack)
}

/// Locks one of the scope's contexts.
///
/// # Errors
///
/// Returns a 403 error if the context is not the scope's, or is not open.
pub(in crate::x) fn lock(
    stack: &str,
    copy: Option<&CacheMount>,
    mode: FlockArg,
) -> Result<ContextLock, EngineError> {
    let is_own = |file: &File| io::read_to_string(file).is_ok_and(|owner| owner == stack);
    let file = copy.and_then(|copy| File::open(copy.owner()).ok());
    let Some(file) = file.filter(is_own) else {
        let (stack, grants) = (stack.to_owned(), BTreeSet::new());
        let scope = StackScope { stack, grants };
        return Err(Refusal::of(&scope, "a build context that it has not sent", None).into());
    };
    Flock::lock(file, mode).map_err(|(_, error)| {
        EngineError::Conflict(format!("the build context is in use: {error}"))
    })
}

/// Locks the contexts of a confined build. `kept` has the contexts that clients have sent.
///
/// # Errors
///
/// Same as [`lock`].
pub(in crate::x) fn lock_contexts(
    request: &BuildRequest,
    kept: &[CacheMount],
) -> Result<Vec<ContextLock>, EngineError> {
    let Some(Confinement { scope, .. }) = &request.confinement else {
        return Ok(Vec::new());
    };
    let named = (request.contexts.values()).filter(|it| !it.starts_with("docker-image://"));
    let directories = named.map(Path::new).chain([request.context.as_path()]);
    let locks = directories.map(|directory| {
        let copy = kept.iter().find(|copy| copy.files() == directory);
        lock(&scope.stack, copy, FlockArg::LockSharedNonblock)
    });
    locks.collect()
}

/// Checks a build, and gives it the scope's own tags and the limits of its quotas.
///
/// # Errors
///
/// Returns a 403 error for the first thing that the scope may not use.
pub(in crate::x) async fn confine(
    context: &Context,
    scope: &StackScope,
    request: &mut BuildRequest,
) -> Result<Confinement, EngineError> {
    check_options(scope, request)?;
    request.stack = Some(scope.stack.clone());
    let limits = &mut request.limits;
    if let Some(bytes) = scope.quota(GrantKind::Memory) {
        let own = limits.memory_limit.filter(|it| (1..bytes).contains(it));
        limits.memory_limit = own.or(Some(bytes));
    }
    if let Some(millis) = scope.quota(GrantKind::Cpus) {
        (limits.cpu_limit_millis, limits.cpu_quota) = (Some(millis), None);
    }
    let mut confinement = Confinement {
        scope: scope.clone(),
        bases: BTreeMap::new(),
        urls: BTreeSet::new(),
    };
    for request in request.by_platform() {
        confinement.urls.extend(admit_urls(scope, &request)?);
        admit_bases(context, scope, &request, &mut confinement.bases).await?;
    }
    // No registry has these, so `pull` must not apply to them.
    let own = (confinement.bases.values()).filter(|name| name.starts_with(image_name::REGISTRY));
    request.fresh_bases.extend(own.cloned());
    for tag in &mut request.tags {
        *tag = image_name::of(&scope.stack, tag)?;
    }
    Ok(confinement)
}

/// Like the rules for a stack, this names every field, so that a new one does not compile until it is decided.
fn check_options(scope: &StackScope, request: &BuildRequest) -> Result<(), Refusal> {
    let BuildRequest {
        // The handler, `confine` and `lock_contexts` check or replace these.
        stack: _,
        origin: _,
        context: _,
        contexts: _,
        text: _,
        tags: _,
        confinement: _,
        // These affect only the build's own steps and its result.
        dockerfile: _,
        ignore: _,
        target: _,
        args: _,
        labels: _,
        platforms: _,
        secrets: _,
        shm_size: _,
        no_cache: _,
        no_cache_filter: _,
        pull: _,
        fresh_bases: _,
        hosts: _,
        attestations: _,
        annotations: _,
        logins: _,
        // A client cannot send these.
        built_bases: _,
        ssh,
        ulimits,
        limits,
        cgroup_parent,
        network,
        allowed,
        cache_from,
        cache_to,
    } = request;
    let forbid = |what: &str| Err(Refusal::of(scope, format!("a build with {what}"), None));
    let require = |what: &str, grant: Grant| {
        if scope.allows(&grant) {
            return Ok(());
        }
        Err(Refusal::of(
            scope,
            format!("a build with {what}"),
            Some(grant),
        ))
    };
    if !ssh.is_empty() {
        return forbid("an SSH agent of the node");
    }
    check_build_limits(scope, limits, ulimits)?;
    if cgroup_parent.is_some() {
        require("`cgroup_parent`", GrantKind::CgroupParent.alone())?;
    }
    if network.as_deref() == Some("host") {
        require("`network: host`", GrantKind::HostNetwork.alone())?;
    }
    for entitlement in allowed {
        let kind = match entitlement.as_str() {
            "network.host" => GrantKind::HostNetwork,
            _ => GrantKind::Privileged,
        };
        require(&format!("the entitlement `{entitlement}`"), kind.alone())?;
    }
    // The node would read and write a cache with its own login. A grant for an image allows only reading.
    if cache_to.iter().any(|target| target.store.is_some()) {
        return forbid("`cache_to`");
    }
    for store in cache_from {
        match store {
            CacheStore::Registry(name) if images::is_granted(scope, name) => {}
            CacheStore::Registry(name) => {
                let what = format!("a build with the cache {name}");
                return Err(Refusal::of(scope, what, Some(GrantKind::Image.of(name))));
            }
            CacheStore::Directory { .. } => return forbid("a cache in a directory of the node"),
        }
    }
    Ok(())
}

/// The node fetches the URLs of `ADD` itself, from the host's network. Over SSH, it would use the host's keys.
fn admit_urls(scope: &StackScope, request: &BuildRequest) -> Result<BTreeSet<String>, Refusal> {
    let mut admitted = BTreeSet::new();
    for source in request.source_urls() {
        let url = Url::parse(source.reveal()).ok();
        let url = url.filter(|url| matches!(url.scheme(), "http" | "https"));
        // Git reads a backslash as part of the user name, and so would find another host.
        let url = url.filter(|_| !source.reveal().contains('\\'));
        let grant = url.and_then(|url| Some(GrantKind::Fetch.of(url.host_str()?)));
        if !grant.as_ref().is_some_and(|grant| scope.allows(grant)) {
            return Err(Refusal::of(scope, format!("`ADD {source}`"), grant));
        }
        admitted.insert(source.reveal().to_owned());
    }
    Ok(admitted)
}

/// Adds the names that the base images have for the scope.
async fn admit_bases(
    context: &Context,
    scope: &StackScope,
    request: &BuildRequest,
    bases: &mut BTreeMap<String, String>,
) -> Result<(), EngineError> {
    for base in base_names(request) {
        if bases.contains_key(&base) {
            continue;
        }
        let name: Reference = base.parse().map_err(ImageError::from)?;
        let own = image_name::of(&scope.stack, &base)?;
        let pulls = request.pull && !request.fresh_bases.contains(&base);
        if !pulls && images::exists(context, &own).await {
            bases.insert(base, own);
            continue;
        }
        let login = request.logins.get(name.registry()).cloned();
        let platform = request.platforms.first().map(String::as_str);
        let replacement =
            match images::admit_foreign(context, scope, &base, platform, login).await? {
                Admitted::Granted => base.clone(),
                Admitted::Pinned(pin) => {
                    let digest = pin.digest.unwrap_or(pin.id);
                    format!("{}@{digest}", name.repository())
                }
            };
        bases.insert(base, replacement);
    }
    Ok(())
}
