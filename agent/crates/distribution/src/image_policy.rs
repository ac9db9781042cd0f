//! The node's image policy: which images its containers and builds may use.
//!
//! ```text
//! image ─► the first rule with its repository ─┬─ always ─► used
//!                                              ├─ digest ─► used if its name has a digest
//!                                              ├─ signed ─► used with a signature by one of the keys
//!                                              └─ never, no rule ─► rejected
//! ```
//!
//! Signatures are key-based cosign signatures. They are fetched from the image's registry once and
//! cached, so later starts need no registry. They are verified again on each use.

use std::fs;
use std::io;
use std::path::PathBuf;

use thiserror::Error;
use wharfie_compose::settings::{ImageRule, ImageTrust};
use wharfie_image::{Credentials, Digest, Image, Reference, RegistryHosts};
use wharfie_sys::durable::{self, Durability};
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::tasks;

pub use self::cosign::KeyError;
use self::cosign::{Signature, read_key};

mod cosign;

/// The rules, and what they need to check an image.
pub struct ImagePolicy {
    pub rules: Vec<ImageRule>,
    pub registry_hosts: RegistryHosts,
    /// The directory where signatures are cached.
    pub signatures: PathBuf,
}

/// An image that the node must not use.
#[derive(Debug, Error)]
pub enum PolicyError {
    #[error("the node's `image-policy` has no rule for {repository}")]
    NoRule { repository: String },
    #[error("the node's `image-policy` rejects {repository} (rule `{rule}`)")]
    Never { repository: String, rule: String },
    #[error(
        "the node's `image-policy` requires {image} to be referenced by digest (rule `{rule}`)"
    )]
    NoDigest { image: String, rule: String },
    #[error("the node's `image-policy` requires a signature for {image} (rule `{rule}`): {reason}")]
    Unsigned {
        image: String,
        rule: String,
        reason: String,
    },
}

impl ImagePolicy {
    /// Checks a name before its image is pulled.
    ///
    /// # Errors
    ///
    /// Returns [`PolicyError`] if no image with this name can be used.
    pub fn check_name(&self, name: &Reference) -> Result<(), PolicyError> {
        let Some(rule) = self.rule(name)? else {
            return Ok(());
        };
        let text = rule.images.clone();
        match rule.allow {
            ImageTrust::Never => Err(PolicyError::Never {
                repository: name.familiar_repository(),
                rule: text,
            }),
            ImageTrust::Digest if name.digest().is_none() => Err(PolicyError::NoDigest {
                image: name.to_string(),
                rule: text,
            }),
            ImageTrust::Always | ImageTrust::Digest | ImageTrust::Signed => Ok(()),
        }
    }

    /// Returns whether a rule asks for signatures under this name.
    pub(crate) fn needs_signature(&self, name: &Reference) -> Result<bool, PolicyError> {
        Ok(self
            .rule(name)?
            .is_some_and(|rule| rule.allow == ImageTrust::Signed))
    }

    /// Checks an image that this node has.
    ///
    /// # Errors
    ///
    /// Returns [`PolicyError`] with the rule that refuses it.
    pub async fn check(
        &self,
        name: &Reference,
        image: &Image,
        login: Credentials,
    ) -> Result<(), PolicyError> {
        self.check_name(name)?;
        let rule = self.rule(name)?;
        let Some(rule) = rule.filter(|rule| rule.allow == ImageTrust::Signed) else {
            return Ok(());
        };
        let signed = self.check_signature(rule, name, image, login).await;
        signed.map_err(|reason| PolicyError::Unsigned {
            image: name.to_string(),
            rule: rule.images.clone(),
            reason,
        })
    }

    /// Returns the first rule for a repository, or `None` on a node without rules.
    fn rule(&self, name: &Reference) -> Result<Option<&ImageRule>, PolicyError> {
        if self.rules.is_empty() {
            return Ok(None);
        }
        let rule = self.rules.iter().find(|rule| is_meant(&rule.images, name));
        let repository = name.familiar_repository();
        rule.map(Some).ok_or(PolicyError::NoRule { repository })
    }

    async fn check_signature(
        &self,
        rule: &ImageRule,
        name: &Reference,
        image: &Image,
        login: Credentials,
    ) -> Result<(), String> {
        let files = rule.keys.clone();
        let read = move || {
            let keys = files.iter().map(|path| read_key(path));
            keys.collect::<Result<Vec<Vec<u8>>, KeyError>>()
        };
        let keys = tasks::spawn_blocking(read).await;
        let keys = keys.map_err(|error| error.to_string())?;
        let keys = keys.map_err(|error| ErrorChain(&error).to_string())?;
        let digests = image.digests.iter();
        let digests: Vec<Digest> = digests
            .filter(|known| known.repository() == name.repository())
            .filter_map(|known| known.digest().copied())
            .collect();
        if digests.is_empty() {
            return Err("it did not come from that registry".to_owned());
        }
        let mut reason = String::new();
        for digest in digests {
            let kept = self.kept(&digest).await;
            if kept
                .iter()
                .any(|signature| signature.is_valid(&digest, &keys))
            {
                return Ok(());
            }
            match cosign::fetch(name, &digest, &login, &self.registry_hosts).await {
                Ok(found) => {
                    if found
                        .iter()
                        .any(|signature| signature.is_valid(&digest, &keys))
                    {
                        // Without the copy the next start asks the registry again.
                        let _ = self.keep(&digest, found).await;
                        return Ok(());
                    }
                    reason = "none of its signatures matches a configured key".to_owned();
                }
                Err(error) => reason = error,
            }
        }
        Err(reason)
    }

    fn file(&self, digest: &Digest) -> PathBuf {
        self.signatures.join(format!("{}.json", digest.hex()))
    }

    async fn kept(&self, digest: &Digest) -> Vec<Signature> {
        let file = self.file(digest);
        let read = tasks::spawn_blocking(move || fs::read(file)).await;
        let bytes = read.ok().and_then(Result::ok).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    async fn keep(&self, digest: &Digest, signed: Vec<Signature>) -> io::Result<()> {
        let (directory, file) = (self.signatures.clone(), self.file(digest));
        let write = move || {
            fs::create_dir_all(&directory)?;
            let bytes = serde_json::to_vec(&signed)?;
            durable::replace_with(&file, Durability::Atomic, |file| {
                io::Write::write_all(file, &bytes)
            })
        };
        tasks::blocking(write).await
    }
}

/// Checks the files that the rules name.
///
/// # Errors
///
/// Returns [`KeyError`] for the first key that cannot be used.
pub fn check_keys(rules: &[ImageRule]) -> Result<(), KeyError> {
    let mut keys = rules.iter().flat_map(|rule| &rule.keys);
    keys.try_for_each(|key| read_key(key).map(drop))
}

/// Returns whether the pattern is `*`, the repository, its registry, or a part of its path.
fn is_meant(pattern: &str, name: &Reference) -> bool {
    let contains = |repository: &str| {
        let rest = repository.strip_prefix(pattern);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    pattern == "*" || contains(&name.familiar_repository()) || contains(&name.repository())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_matches_whole_name_components() {
        let check = |pattern: &str, name: &str| is_meant(pattern, &name.parse().unwrap());
        assert!(check("*", "nginx"));
        assert!(check("nginx", "nginx:1.22"));
        assert!(check("docker.io", "nginx"));
        assert!(check(
            "registry.example.org/shop",
            "registry.example.org/shop/web:1"
        ));
        assert!(!check(
            "registry.example.org/shop",
            "registry.example.org/shopping"
        ));
        assert!(!check("nginx", "registry.example.org/nginx"));
    }
}
