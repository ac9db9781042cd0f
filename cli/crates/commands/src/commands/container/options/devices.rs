//! Options for devices, and for resource settings that are fixed for the container's lifetime.

use std::str::FromStr;

use wharfie_api_types::docker::config::{
    DeviceMapping, DeviceRequest, HostConfig, ThrottleDevice, Ulimit, WeightDevice,
};
use wharfie_model::notation::device::{self, DeviceError};
use wharfie_model::notation::option::{OptionError, parse_ulimit};
use wharfie_syntax::value::parse_bytes;

use super::process::non_empty;
use super::text::{comma_separated, to_map};

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Resources")]
pub(super) struct DeviceOptions {
    /// Tune container memory swappiness (0 to 100)
    #[arg(long, value_name = "NUM", value_parser = clap::value_parser!(i64).range(-1..=100), allow_negative_numbers = true)]
    memory_swappiness: Option<i64>,
    /// Size of /dev/shm
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes)]
    shm_size: Option<u64>,
    /// Ulimit options; may be repeated
    #[arg(long, value_name = "NAME=SOFT[:HARD]", value_parser = parse_named_ulimit)]
    ulimit: Vec<Ulimit>,
    /// Add a host device to the container; may be repeated
    #[arg(long, value_name = "PATH[:TARGET][:rwm]")]
    device: Vec<Device>,
    /// GPU devices to add to the container ('all' to pass all GPUs)
    #[arg(long, value_name = "NUM|all|device=ID", value_parser = parse_gpus)]
    gpus: Vec<DeviceRequest>,
    /// Disable OOM Killer
    #[arg(long)]
    oom_kill_disable: bool,
    /// Tune host's OOM preferences (-1000 to 1000)
    #[arg(long, value_name = "NUM", allow_negative_numbers = true)]
    oom_score_adj: Option<i32>,
    /// Block IO weight (relative device weight); may be repeated
    #[arg(long, value_name = "DEVICE:NUM")]
    blkio_weight_device: Vec<DeviceLimit<u16>>,
    /// Limit read rate (bytes per second) from a device; may be repeated
    #[arg(long, value_name = "DEVICE:BYTES", value_parser = parse_device_bytes)]
    device_read_bps: Vec<DeviceLimit<u64>>,
    /// Limit write rate (bytes per second) to a device; may be repeated
    #[arg(long, value_name = "DEVICE:BYTES", value_parser = parse_device_bytes)]
    device_write_bps: Vec<DeviceLimit<u64>>,
    /// Limit read rate (IO per second) from a device; may be repeated
    #[arg(long, value_name = "DEVICE:NUM")]
    device_read_iops: Vec<DeviceLimit<u64>>,
    /// Limit write rate (IO per second) to a device; may be repeated
    #[arg(long, value_name = "DEVICE:NUM")]
    device_write_iops: Vec<DeviceLimit<u64>>,
    /// Optional parent cgroup for the container
    #[arg(long, value_name = "PATH")]
    cgroup_parent: Option<String>,
    /// Storage driver options; rejected by the node
    #[arg(long, value_name = "KEY=VALUE", hide = true)]
    storage_opt: Vec<String>,
}

impl DeviceOptions {
    pub(super) fn apply(&self, host: &mut HostConfig) {
        host.memory_swappiness = self.memory_swappiness;
        host.shm_size = self.shm_size.unwrap_or_default();
        host.ulimits.clone_from(&self.ulimit);
        host.oom_kill_disable = self.oom_kill_disable;
        host.oom_score_adj = self.oom_score_adj.unwrap_or_default();
        let weight = |limit: &DeviceLimit<u16>| WeightDevice {
            path: limit.path.clone(),
            weight: limit.amount,
        };
        host.blkio_weight_device = self.blkio_weight_device.iter().map(weight).collect();
        host.blkio_device_read_bps = rates(&self.device_read_bps);
        host.blkio_device_write_bps = rates(&self.device_write_bps);
        host.blkio_device_read_iops = rates(&self.device_read_iops);
        host.blkio_device_write_iops = rates(&self.device_write_iops);
        host.cgroup_parent = self.cgroup_parent.clone().unwrap_or_default();
        host.storage_opt = to_map(&self.storage_opt);
        let mut requests = self.gpus.clone();
        let mut vendor_devices = Vec::new();
        for device in &self.device {
            match device {
                Device::Path(mapping) => host.devices.push(mapping.clone()),
                Device::Vendor(name) => vendor_devices.push(name.clone()),
            }
        }
        if !vendor_devices.is_empty() {
            requests.push(DeviceRequest {
                driver: "cdi".to_owned(),
                device_ids: Some(vendor_devices),
                ..DeviceRequest::default()
            });
        }
        host.device_requests = non_empty(requests);
    }
}

fn rates(limits: &[DeviceLimit<u64>]) -> Vec<ThrottleDevice> {
    let rate = |limit: &DeviceLimit<u64>| ThrottleDevice {
        path: limit.path.clone(),
        rate: limit.amount,
    };
    limits.iter().map(rate).collect()
}

/// A host device, or a vendor-defined (CDI) device: `vendor.com/class=name`.
#[derive(Clone, Debug, PartialEq)]
enum Device {
    Path(DeviceMapping),
    Vendor(String),
}

impl FromStr for Device {
    type Err = DeviceError;

    fn from_str(text: &str) -> Result<Self, DeviceError> {
        if device::is_vendor_name(text) {
            return Ok(Self::Vendor(text.to_owned()));
        }
        let device = device::parse(text)?;
        Ok(Self::Path(DeviceMapping {
            path_on_host: device.source,
            path_in_container: device.target,
            cgroup_permissions: device.permissions,
        }))
    }
}

/// A per-device limit, such as `/dev/sda:1000`.
#[derive(Clone, Debug, PartialEq)]
struct DeviceLimit<T> {
    path: String,
    amount: T,
}

impl<T> DeviceLimit<T> {
    fn parse(text: &str, amount: impl FnOnce(&str) -> Option<T>) -> Result<Self, String> {
        let parsed = text.split_once(':').and_then(|(path, rate)| {
            let amount = amount(rate)?;
            path.starts_with("/dev/").then(|| Self {
                path: path.to_owned(),
                amount,
            })
        });
        parsed.ok_or_else(|| "use DEVICE:NUMBER, such as /dev/sda:100".to_owned())
    }
}

impl<T: FromStr> FromStr for DeviceLimit<T> {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text, |amount| amount.parse().ok())
    }
}

/// Parses a per-device limit with a unit, such as `/dev/sda:10mb`.
fn parse_device_bytes(text: &str) -> Result<DeviceLimit<u64>, String> {
    DeviceLimit::parse(text, |rate| parse_bytes(rate).ok())
}

fn parse_named_ulimit(text: &str) -> Result<Ulimit, OptionError> {
    let (name, limit) = parse_ulimit(text)?;
    Ok(Ulimit {
        name,
        soft: limit.soft,
        hard: limit.hard,
    })
}

/// Parses `all`, `2` or `"device=0,1",driver=nvidia`.
fn parse_gpus(text: &str) -> Result<DeviceRequest, String> {
    let count = |text: &str| match text {
        "all" => Ok(-1),
        number => number.parse::<i64>().map_err(|_| {
            format!("invalid count ({text}): value must be either \"all\" or an integer")
        }),
    };
    let list = |text: &str| text.split(',').map(str::to_owned).collect::<Vec<_>>();
    let mut request = DeviceRequest::default();
    let mut chosen_count = None;
    let mut capabilities = Vec::new();
    for field in comma_separated(text)? {
        match field.split_once('=') {
            None => chosen_count = Some(count(&field)?),
            Some(("count", number)) => chosen_count = Some(count(number)?),
            Some(("driver", driver)) => driver.clone_into(&mut request.driver),
            Some(("device", ids)) => request.device_ids = Some(list(ids)),
            Some(("capabilities", names)) => capabilities = list(names),
            Some(("options", options)) => {
                request.options = to_map(&comma_separated(options)?);
            }
            Some((key, _)) => return Err(format!("unexpected key '{key}' in '{field}'")),
        }
    }
    let default_count = i64::from(request.device_ids.is_none());
    request.count = chosen_count.unwrap_or(default_count);
    capabilities.push("gpu".to_owned());
    request.capabilities = Some(vec![capabilities]);
    Ok(request)
}
