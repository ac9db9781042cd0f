//! The platform that an image is built for, or built on.

/// `os/architecture/variant`; the variant may be empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct BuildPlatform {
    pub os: String,
    pub architecture: String,
    pub variant: String,
}

impl BuildPlatform {
    /// Parses `linux/arm64/v8`, `arm64`, or `linux`, which means the architecture of `own`. `None` for anything else.
    pub fn parse(text: &str, own: &Self) -> Option<Self> {
        let parts: Vec<&str> = text.split('/').collect();
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
        let is_name = |part: &&str| !part.is_empty() && part.chars().all(is_allowed);
        if !parts.iter().all(is_name) {
            return None;
        }
        let (os, architecture, variant) = match *parts.as_slice() {
            [os @ ("linux" | "windows" | "darwin" | "freebsd")] => {
                (os, own.architecture.as_str(), own.variant.as_str())
            }
            [architecture] => ("linux", architecture, ""),
            [os, architecture] => (os, architecture, ""),
            [os, architecture, variant] => (os, architecture, variant),
            _ => return None,
        };
        let architecture = match architecture {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        Some(Self {
            os: os.to_owned(),
            architecture: architecture.to_owned(),
            variant: variant.to_owned(),
        })
    }
}

impl std::fmt::Display for BuildPlatform {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        match self.variant.as_str() {
            "" => Ok(()),
            variant => write!(f, "/{variant}"),
        }
    }
}
