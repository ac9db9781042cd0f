//! Options for volumes, mounts and the root filesystem.

use std::path::Path;
use std::str::FromStr;

use wharfie_api_types::docker::config::{
    BindOptions, CreateBody, DriverConfig, Empty, ImageOptions, MountPoint, TmpfsOptions,
    VolumeOptions,
};
use wharfie_model::notation::tmpfs;
use wharfie_syntax::value::parse_bytes;

use super::ClientEnv;
use super::process::non_empty;
use super::text::comma_separated;

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Volumes and files")]
pub(super) struct FileOptions {
    /// Bind mount a volume; may be repeated
    #[arg(short, long, value_name = "[SOURCE:]TARGET[:ro]")]
    volume: Vec<String>,
    /// Attach a filesystem mount to the container; may be repeated
    #[arg(long, value_name = "type=TYPE,source=…,target=…")]
    mount: Vec<Mount>,
    /// Mount a tmpfs directory; may be repeated
    #[arg(long, value_name = "TARGET[:OPTIONS]")]
    tmpfs: Vec<String>,
    /// Mount volumes from the specified container(s); may be repeated
    #[arg(long, value_name = "CONTAINER[:ro]")]
    volumes_from: Vec<String>,
    /// Optional volume driver for the container (only `local`)
    #[arg(long, value_name = "DRIVER")]
    volume_driver: Option<String>,
    /// Mount the container's root filesystem as read only
    #[arg(long)]
    read_only: bool,
}

impl FileOptions {
    pub(super) fn apply(&self, body: &mut CreateBody, env: &ClientEnv<'_>) {
        let (mut binds, mut anonymous) = (Vec::new(), Vec::new());
        for text in &self.volume {
            match text.split_once(':') {
                Some((source, rest)) => {
                    binds.push(format!("{}:{rest}", absolute(source, env.directory)));
                }
                None => anonymous.push((text.clone(), Empty {})),
            }
        }
        if !anonymous.is_empty() {
            body.config.volumes = Some(anonymous.into_iter().collect());
        }
        let host = &mut body.host_config;
        host.binds = non_empty(binds);
        host.mounts = self
            .mount
            .iter()
            .map(|Mount(mount)| MountPoint {
                source: absolute(&mount.source, env.directory),
                ..mount.clone()
            })
            .collect();
        for text in &self.tmpfs {
            let (target, options) = tmpfs::split(text);
            host.tmpfs.insert(target.to_owned(), options.to_owned());
        }
        host.volumes_from = non_empty(self.volumes_from.clone());
        host.volume_driver = self.volume_driver.clone().unwrap_or_default();
        host.readonly_rootfs = self.read_only;
    }
}

/// Makes a path that begins with a dot absolute. Any other source is already an absolute path or a
/// volume name.
fn absolute(source: &str, directory: &Path) -> String {
    if !source.starts_with('.') {
        return source.to_owned();
    }
    let path = std::path::absolute(directory.join(source));
    // This only fails for an empty path.
    path.map_or_else(|_| source.to_owned(), |path| path.display().to_string())
}

/// The value of `--mount`.
#[derive(Clone, Debug)]
struct Mount(MountPoint);

impl FromStr for Mount {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut mount = MountPoint {
            r#type: "volume".to_owned(),
            ..MountPoint::default()
        };
        for field in comma_separated(text)? {
            set_field(&mut mount, &field)?;
        }
        let kind = mount.r#type.as_str();
        let options = [
            ("bind", mount.bind_options.is_some()),
            ("volume", mount.volume_options.is_some()),
            ("image", mount.image_options.is_some()),
            ("tmpfs", mount.tmpfs_options.is_some()),
        ];
        let foreign = options
            .iter()
            .find(|(name, is_set)| *is_set && *name != kind);
        if let Some((name, _)) = foreign {
            return Err(format!(
                "cannot mix '{name}-*' options with mount type '{kind}'"
            ));
        }
        if mount.target.is_empty() {
            return Err("target is required".to_owned());
        }
        Ok(Self(mount))
    }
}

/// Sets one `key=value`, or a key that is a flag.
fn set_field(mount: &mut MountPoint, field: &str) -> Result<(), String> {
    let (key, value) = field.split_once('=').unwrap_or((field, ""));
    let has_value = field.contains('=');
    let is_flag = matches!(key, "readonly" | "ro" | "volume-nocopy" | "bind-create-src");
    if !has_value && !is_flag {
        return Err(format!("invalid field '{field}' must be a key=value pair"));
    }
    if has_value && value.is_empty() {
        return Err(format!("invalid value for '{key}': value is empty"));
    }
    let invalid = || format!("invalid value for {key}: {value}");
    let flag = || match value {
        "" | "1" | "true" => Ok(true),
        "0" | "false" => Ok(false),
        _ => Err(invalid()),
    };
    let text = value.to_owned();
    match key {
        "type" => mount.r#type = text,
        "source" | "src" => mount.source = text,
        "target" | "dst" | "destination" => mount.target = text,
        "readonly" | "ro" => mount.read_only = flag()?,
        // A setting of Docker Desktop on macOS.
        "consistency" => {}
        "bind-propagation" => bind(mount).propagation = text,
        "bind-create-src" => bind(mount).create_mountpoint = flag()?,
        "bind-recursive" => match value {
            "enabled" | "readonly" => {}
            "disabled" => bind(mount).non_recursive = true,
            "writable" => bind(mount).read_only_non_recursive = true,
            _ => return Err(invalid()),
        },
        "volume-nocopy" => volume(mount).no_copy = flag()?,
        "volume-subpath" => volume(mount).subpath = text,
        "volume-label" => {
            let (name, value) = value.split_once('=').unwrap_or((value, ""));
            let labels = &mut volume(mount).labels;
            labels.insert(name.to_owned(), value.to_owned());
        }
        "volume-driver" => driver(mount).name = text,
        "volume-opt" => {
            let (name, value) = value.split_once('=').unwrap_or((value, ""));
            let options = &mut driver(mount).options;
            options.insert(name.to_owned(), value.to_owned());
        }
        "image-subpath" => mount.image_options = Some(ImageOptions { subpath: text }),
        "tmpfs-size" => tmpfs(mount).size_bytes = parse_bytes(value).map_err(|_| invalid())?,
        "tmpfs-mode" => {
            tmpfs(mount).mode = u32::from_str_radix(value, 8).map_err(|_| invalid())?;
        }
        _ => return Err(format!("unknown option '{key}' in '{field}'")),
    }
    Ok(())
}

fn bind(mount: &mut MountPoint) -> &mut BindOptions {
    mount.bind_options.get_or_insert_default()
}

fn volume(mount: &mut MountPoint) -> &mut VolumeOptions {
    mount.volume_options.get_or_insert_default()
}

fn driver(mount: &mut MountPoint) -> &mut DriverConfig {
    volume(mount).driver_config.get_or_insert_default()
}

fn tmpfs(mount: &mut MountPoint) -> &mut TmpfsOptions {
    mount.tmpfs_options.get_or_insert_default()
}
