//! Lists the packages of an image from the databases of its package managers, as an SPDX document.
//!
//! | system | database |
//! |---|---|
//! | Debian, Ubuntu | `/var/lib/dpkg/status`, and `status.d/` in images without dpkg |
//! | Alpine | `/lib/apk/db/installed`, `/usr/lib/apk/db/installed` |
//!
//! Sources: SPDX 2.3; deb-control(5); wiki.alpinelinux.org, "Apk spec"; package-url/purl-spec.

use std::collections::BTreeMap;
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::OFlag;
use serde_json::Value;
use wharfie_archive::Root;
use wharfie_archive::walk::names;
use wharfie_model::sorted_json;

use super::error::FileError;
use super::spdx;
use super::spdx::{DOCUMENT_ID, NO_ASSERTION};

/// The packages of an image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Inventory {
    /// The `ID` of `os-release`.
    system: String,
    /// The `VERSION_ID` of `os-release`.
    release: String,
    packages: Vec<Package>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Package {
    /// The type in package URLs.
    kind: &'static str,
    name: String,
    version: String,
    architecture: String,
    license: String,
}

/// Reads the databases. A missing database is empty, and an unreadable one is an error.
pub(super) fn read(root: &Root) -> Result<Inventory, FileError> {
    const STATUS_DIRECTORY: &str = "/var/lib/dpkg/status.d";
    let mut debian = first_text(root, &["/var/lib/dpkg/status"])?;
    let directory = root.open(
        Path::new(STATUS_DIRECTORY),
        OFlag::O_RDONLY | OFlag::O_DIRECTORY,
    );
    let files = match directory.and_then(names) {
        Err(Errno::ENOENT | Errno::ENOTDIR) => Vec::new(),
        files => files.map_err(|errno| unreadable(STATUS_DIRECTORY, errno.into()))?,
    };
    for name in files {
        let name = name.to_string_lossy();
        if !name.ends_with(".md5sums") {
            debian += "\n\n";
            debian += &first_text(root, &[&format!("{STATUS_DIRECTORY}/{name}")])?;
        }
    }
    let alpine = first_text(
        root,
        &["/lib/apk/db/installed", "/usr/lib/apk/db/installed"],
    )?;
    let release = first_text(root, &["/etc/os-release", "/usr/lib/os-release"])?;
    Ok(Inventory::parse(&release, &debian, &alpine))
}

/// Returns the contents of the first file that exists and is not empty, or an empty string.
fn first_text(root: &Root, paths: &[&str]) -> Result<String, FileError> {
    for path in paths {
        let text = root.read_text(Path::new(path));
        match text.map_err(|error| unreadable(path, error))? {
            Some(text) if !text.is_empty() => return Ok(text),
            _ => {}
        }
    }
    Ok(String::new())
}

fn unreadable(path: &str, cause: std::io::Error) -> FileError {
    let path = path.to_owned();
    FileError::PackageDatabase { path, cause }
}

impl Inventory {
    fn parse(release: &str, debian: &str, alpine: &str) -> Self {
        let of_release = |name: &str| {
            let mut lines = release.lines();
            let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
            value
                .unwrap_or_default()
                .trim_matches(['"', '\''])
                .to_owned()
        };
        let installed = paragraphs(debian, ": ").into_iter();
        let installed = installed.filter(|fields| {
            let status = fields.get("Status");
            status.is_none_or(|status| status.ends_with(" installed"))
        });
        let debian = installed.filter_map(|fields| {
            Package::new("deb", &fields, ["Package", "Version", "Architecture", ""])
        });
        let alpine = paragraphs(alpine, ":").into_iter();
        let alpine = alpine.filter_map(|fields| Package::new("apk", &fields, ["P", "V", "A", "L"]));
        Self {
            system: of_release("ID"),
            release: of_release("VERSION_ID"),
            packages: debian.chain(alpine).collect(),
        }
    }

    /// Builds the SPDX document for an image. `id` makes its address unique.
    pub(super) fn spdx(&self, name: &str, id: &str, created: &str) -> Value {
        let name = if name.is_empty() { id } else { name };
        let packages = self.packages.iter().enumerate().map(|(number, package)| {
            let license = if package.license.is_empty() {
                NO_ASSERTION
            } else {
                &package.license
            };
            spdx::Package {
                id: format!("SPDXRef-Package-{number}"),
                name: &package.name,
                version_info: &package.version,
                download_location: NO_ASSERTION,
                files_analyzed: false,
                license_concluded: NO_ASSERTION,
                license_declared: license,
                copyright_text: NO_ASSERTION,
                external_refs: vec![spdx::ExternalRef {
                    reference_category: "PACKAGE-MANAGER",
                    reference_type: "purl",
                    reference_locator: self.package_url(package),
                }],
            }
        });
        let packages: Vec<_> = packages.collect();
        let described = packages.iter().map(|package| spdx::Relationship {
            spdx_element_id: DOCUMENT_ID,
            relationship_type: "DESCRIBES",
            related_spdx_element: &package.id,
        });
        sorted_json::to_value(&spdx::Document {
            spdx_version: "SPDX-2.3",
            data_license: "CC0-1.0",
            id: DOCUMENT_ID,
            name,
            document_namespace: format!("https://spdx.org/spdxdocs/wharfie-{id}"),
            creation_info: spdx::CreationInfo {
                created: seconds(created),
                creators: vec![format!("Tool: wharfie-{}", env!("CARGO_PKG_VERSION"))],
            },
            packages: &packages,
            relationships: described.collect(),
        })
    }

    /// Returns a package URL such as `pkg:deb/debian/libc6@2.36-9?arch=amd64&distro=debian-12`.
    fn package_url(&self, package: &Package) -> String {
        let version = package.version.replace('+', "%2B").replace(':', "%3A");
        let (kind, system, name) = (package.kind, &self.system, &package.name);
        let mut url = format!(
            "pkg:{kind}/{system}/{name}@{version}?arch={}",
            package.architecture
        );
        if !self.release.is_empty() {
            url += &format!("&distro={system}-{}", self.release);
        }
        url
    }
}

impl Package {
    fn new(
        kind: &'static str,
        fields: &BTreeMap<String, String>,
        [name, version, architecture, license]: [&str; 4],
    ) -> Option<Self> {
        let text = |field: &str| fields.get(field).cloned().unwrap_or_default();
        Some(Self {
            kind,
            name: fields.get(name)?.clone(),
            version: fields.get(version)?.clone(),
            architecture: text(architecture),
            license: text(license),
        })
    }
}

/// Splits a database into its records. A record ends with an empty line; the lines that continue a field are left out.
fn paragraphs(text: &str, separator: &str) -> Vec<BTreeMap<String, String>> {
    let records = text.split("\n\n").map(|record| {
        let lines = record.lines().filter(|line| !line.starts_with([' ', '\t']));
        lines
            .filter_map(|line| line.split_once(separator))
            .map(|(name, value)| (name.to_owned(), value.trim().to_owned()))
            .collect()
    });
    records.collect()
}

/// Truncates a time to whole seconds, because SPDX does not allow fractions.
fn seconds(time: &str) -> String {
    let parsed = time.parse::<jiff::Timestamp>().ok();
    let whole = parsed.and_then(|time| jiff::Timestamp::from_second(time.as_second()).ok());
    whole.map_or_else(|| time.to_owned(), |time| time.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packages_of_debian_and_alpine_are_found() {
        let debian = "Package: libc6\nStatus: install ok installed\nArchitecture: amd64\nVersion: 2.36-9+deb12u1\nDescription: library\n more: text\n\nPackage: gone\nStatus: deinstall ok config-files\nVersion: 1\n";
        let found = Inventory::parse("ID=debian\nVERSION_ID=\"12\"\n", debian, "");
        assert_eq!(found.packages.len(), 1);
        assert_eq!(
            found.package_url(&found.packages[0]),
            "pkg:deb/debian/libc6@2.36-9%2Bdeb12u1?arch=amd64&distro=debian-12"
        );
        let alpine = "C:Q1x\nP:musl\nV:1.2.5-r0\nA:x86_64\nL:MIT\nF:lib\nR:ld.so\n\n";
        let found = Inventory::parse("ID=alpine\n", "", alpine);
        let document = found.spdx("app:1", "00", "2026-01-02T03:04:05.678Z");
        let expected = concat!(
            r#"{"SPDXID":"SPDXRef-DOCUMENT","creationInfo":{"created":"2026-01-02T03:04:05Z","#,
            r#""creators":["Tool: wharfie-VERSION"]},"dataLicense":"CC0-1.0","#,
            r#""documentNamespace":"https://spdx.org/spdxdocs/wharfie-00","name":"app:1","#,
            r#""packages":[{"SPDXID":"SPDXRef-Package-0","copyrightText":"NOASSERTION","#,
            r#""downloadLocation":"NOASSERTION","externalRefs":[{"referenceCategory":"PACKAGE-MANAGER","#,
            r#""referenceLocator":"pkg:apk/alpine/musl@1.2.5-r0?arch=x86_64","referenceType":"purl"}],"#,
            r#""filesAnalyzed":false,"licenseConcluded":"NOASSERTION","licenseDeclared":"MIT","name":"musl","#,
            r#""versionInfo":"1.2.5-r0"}],"relationships":[{"relatedSpdxElement":"SPDXRef-Package-0","#,
            r#""relationshipType":"DESCRIBES","spdxElementId":"SPDXRef-DOCUMENT"}],"spdxVersion":"SPDX-2.3"}"#,
        );
        let expected = expected.replace("VERSION", env!("CARGO_PKG_VERSION"));
        assert_eq!(document.to_string(), expected);
        let none = Inventory::parse("", "", "").spdx("", "00", "");
        assert_eq!(none["packages"], Value::Array(Vec::new()));
    }

    #[test]
    fn a_missing_database_is_empty_but_an_unreadable_one_is_an_error() {
        let image = tempfile::tempdir().unwrap();
        let root = Root::of_host(image.path()).unwrap();
        assert_eq!(read(&root).unwrap(), Inventory::default());
        std::fs::create_dir_all(image.path().join("var/lib/dpkg/status")).unwrap();
        assert_eq!(
            read(&root).unwrap_err().to_string(),
            "cannot read /var/lib/dpkg/status for the SBOM: it is not a regular file"
        );
    }
}
