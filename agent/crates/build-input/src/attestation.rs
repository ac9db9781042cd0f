//! The `--attest`, `--provenance` and `--sbom` options, in buildx syntax.
//!
//! Source: docs.docker.com, "Build attestations".

use serde::{Deserialize, Serialize};

/// The attestations that an image gets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AttestationOptions {
    pub provenance: Option<ProvenanceMode>,
    pub sbom: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ProvenanceMode {
    /// Omits the build arguments and the Dockerfile's contents.
    Min,
    Max,
}

/// Why a value of `--attest`, `--provenance` or `--sbom` is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum AttestationOptionError {
    #[error("attestation {0:?} must begin with type=")]
    MissingType(String),
    #[error("unknown attestation type {0:?}: use provenance or sbom")]
    UnknownType(String),
    #[error("invalid value '{field}' for {kind}")]
    Field { kind: String, field: String },
}

impl AttestationOptions {
    /// Parses a value of `--attest`: `type=provenance,mode=max`.
    ///
    /// # Errors
    ///
    /// Returns a user-facing error message.
    pub fn add(&mut self, text: &str) -> Result<(), AttestationOptionError> {
        let rest = text.strip_prefix("type=");
        let (kind, rest) = match rest.map(|rest| rest.split_once(',').unwrap_or((rest, ""))) {
            Some((kind, rest)) => (kind, rest),
            None => return Err(AttestationOptionError::MissingType(text.to_owned())),
        };
        self.set(kind, if rest.is_empty() { "true" } else { rest })
    }

    /// Parses a value of `--provenance` or `--sbom`: `true`, `false`, `mode=max`.
    ///
    /// # Errors
    ///
    /// Returns a user-facing error message.
    pub fn set(&mut self, kind: &str, value: &str) -> Result<(), AttestationOptionError> {
        let (mut is_wanted, mut mode) = (true, ProvenanceMode::Min);
        for field in value.split(',').filter(|field| !field.is_empty()) {
            match field.split_once('=').unwrap_or((field, "")) {
                ("true" | "1", "") | ("disabled", "false") => {}
                ("false" | "0", "") | ("disabled", "true" | "") => is_wanted = false,
                // The default for BuildKit clients, which requests nothing visible.
                ("inline-only", "true") => is_wanted = false,
                ("mode", "min") => mode = ProvenanceMode::Min,
                ("mode", "max") => mode = ProvenanceMode::Max,
                ("type", named) if named == kind => {}
                ("version", "v1") if kind == "provenance" => {}
                _ => {
                    return Err(AttestationOptionError::Field {
                        kind: kind.to_owned(),
                        field: field.to_owned(),
                    });
                }
            }
        }
        match kind {
            "provenance" => self.provenance = is_wanted.then_some(mode),
            "sbom" => self.sbom = is_wanted,
            other => return Err(AttestationOptionError::UnknownType(other.to_owned())),
        }
        Ok(())
    }

    pub fn is_empty(self) -> bool {
        self == Self::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_match_buildx() {
        let parse = |text: &str| {
            let mut options = AttestationOptions::default();
            options.add(text).map(|()| options)
        };
        let provenance = |mode| AttestationOptions {
            provenance: mode,
            sbom: false,
        };
        let max = provenance(Some(ProvenanceMode::Max));
        assert_eq!(parse("type=provenance,mode=max"), Ok(max));
        let mut of_client = AttestationOptions::default();
        let set = of_client.set("provenance", "type=provenance,mode=max");
        assert_eq!(set.map(|()| of_client), Ok(max));
        let min = provenance(Some(ProvenanceMode::Min));
        assert_eq!(parse("type=provenance"), Ok(min));
        assert_eq!(
            parse("type=provenance,mode=min,inline-only=true"),
            Ok(provenance(None))
        );
        assert_eq!(
            parse("type=sbom,disabled=true"),
            Ok(AttestationOptions::default())
        );
        assert!(parse("type=sbom").unwrap().sbom);
        for wrong in [
            "sbom",
            "type=x",
            "type=provenance,mode=all",
            "type=sbom,generator=x",
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
