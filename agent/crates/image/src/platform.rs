//! Platforms, `os/architecture[/variant]`, and their compatibility.
//!
//! Pure, except for [`Platform::host`], the platform that this program was built for.
//!
//! Source: github.com/containerd/platforms, `database.go`, `compare.go`.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// An operating system and an architecture, with Go's names (`GOOS`, `GOARCH`).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Platform {
    pub os: String,
    pub architecture: String,
    pub variant: Option<String>,
}

/// The error for a string that is not a platform.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("platform `{text}` should be os/architecture or os/architecture/variant, e.g. linux/arm64")]
pub struct PlatformError {
    text: String,
}

impl Platform {
    /// Returns the platform that this program runs on.
    pub fn host() -> Self {
        Self::new("linux", std::env::consts::ARCH, None)
    }

    /// Normalizes the common spellings (`x86_64`, `aarch64`, `armhf`, …).
    pub fn new(os: &str, architecture: &str, variant: Option<&str>) -> Self {
        let (architecture, default_variant) = match architecture {
            "x86_64" | "x86-64" | "amd64" => ("amd64", None),
            "aarch64" | "arm64" => ("arm64", Some("v8")),
            "armhf" => ("arm", Some("v7")),
            "armel" => ("arm", Some("v6")),
            "arm" => ("arm", Some("v7")),
            "i386" | "x86" | "386" => ("386", None),
            "powerpc64le" => ("ppc64le", None),
            other => (other, None),
        };
        let variant = variant
            .filter(|variant| !variant.is_empty())
            .or(default_variant)
            .map(|variant| {
                let is_number = variant.bytes().all(|byte| byte.is_ascii_digit());
                format!("{}{variant}", if is_number { "v" } else { "" })
            })
            // `amd64/v1` is plain `amd64`.
            .filter(|variant| !(architecture == "amd64" && variant == "v1"));
        Self {
            os: os.to_owned(),
            architecture: architecture.to_owned(),
            variant,
        }
    }

    /// Returns the form that BuildKit writes, in which `v8` is implied for `arm64`.
    pub fn short(&self) -> Self {
        let variant = self.variant.clone();
        Self {
            variant: variant.filter(|variant| self.architecture != "arm64" || variant != "v8"),
            ..self.clone()
        }
    }

    /// Rates an image for `offered` on this platform: higher is better, `None` means that it does not run.
    ///
    /// A processor runs programs for its own variant and for older ones.
    pub fn suitability(&self, offered: &Self) -> Option<u32> {
        if self.os != offered.os || self.architecture != offered.architecture {
            return None;
        }
        let (own, needed) = (self.variant_number()?, offered.variant_number()?);
        (needed <= own).then_some(needed)
    }

    /// Returns the variant as a number: 7 for `v7`, and 0 for no variant.
    fn variant_number(&self) -> Option<u32> {
        match &self.variant {
            None => Some(0),
            Some(variant) => variant.strip_prefix('v')?.split('.').next()?.parse().ok(),
        }
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        match &self.variant {
            Some(variant) => write!(f, "/{variant}"),
            None => Ok(()),
        }
    }
}

impl FromStr for Platform {
    type Err = PlatformError;

    fn from_str(text: &str) -> Result<Self, PlatformError> {
        let parts: Vec<&str> = text.split('/').collect();
        let is_valid = parts.iter().all(|part| {
            !part.is_empty()
                && part
                    .bytes()
                    .all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b))
        });
        match parts[..] {
            // The architecture is this host's. Source: containerd's `platforms.Parse`.
            ["linux"] => Ok(Self::host()),
            [os, architecture] if is_valid => Ok(Self::new(os, architecture, None)),
            [os, architecture, variant] if is_valid => {
                Ok(Self::new(os, architecture, Some(variant)))
            }
            _ => Err(PlatformError {
                text: text.to_owned(),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(wanted: &str, offered: &[&str], expected: Option<&str>) {
        let wanted: Platform = wanted.parse().unwrap();
        let best = offered
            .iter()
            .filter_map(|text| Some((wanted.suitability(&text.parse().unwrap())?, *text)))
            .max_by_key(|(rank, _)| *rank);
        assert_eq!(best.map(|(_, text)| text), expected);
    }

    #[test]
    fn the_newest_variant_that_runs_is_best() {
        check(
            "linux/amd64",
            &["linux/arm64", "linux/amd64", "windows/amd64"],
            Some("linux/amd64"),
        );
        check(
            "linux/arm64",
            &["linux/arm64/v8", "linux/arm/v7"],
            Some("linux/arm64/v8"),
        );
        check(
            "linux/arm/v7",
            &["linux/arm/v5", "linux/arm/v6", "linux/arm64/v8"],
            Some("linux/arm/v6"),
        );
        check("linux/arm/v6", &["linux/arm/v7"], None);
        check("linux/amd64", &["linux/amd64/v3"], None);
        check("linux/x86_64", &["linux/amd64/v1"], Some("linux/amd64/v1"));
        check("linux/amd64", &["linux/amd64/1"], Some("linux/amd64/1"));
        check("linux/riscv64", &["linux/amd64"], None);
    }

    #[test]
    fn the_usual_variant_is_left_out() {
        let short = |text: &str| text.parse::<Platform>().unwrap().short().to_string();
        assert_eq!(short("linux/arm64"), "linux/arm64");
        assert_eq!(short("linux/arm64/v9"), "linux/arm64/v9");
        assert_eq!(short("linux/arm/v7"), "linux/arm/v7");
    }

    #[test]
    fn invalid_platforms_are_refused() {
        for text in ["", "linux/", "/amd64", "a/b/c/d", "linux/am d64"] {
            assert!(text.parse::<Platform>().is_err(), "{text}");
        }
    }
}
