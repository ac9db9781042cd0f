//! Opens the drivers of this host, each on its part of the data root.

use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::mpsc;
use tracing::warn;
use wharfie_cluster::Membership;
use wharfie_distribution::PeerImages;
use wharfie_distribution::image_policy::ImagePolicy;
use wharfie_distribution::puller::Puller;
use wharfie_dns::NameServers;
use wharfie_host::{ApiSockets, Drivers};
use wharfie_image::{Images, RegistryHosts, UsedImage, UsedImages};
use wharfie_ingress::IngressProcess;
use wharfie_model::container::ContainerDefaults;
use wharfie_network::{Instance, Networks, NetworksConfig, networkd};
use wharfie_runtime::{Containers, ExitEvent, apparmor};
use wharfie_sys::clock::Clock;
use wharfie_sys::tasks::blocking;
use wharfie_volume::Volumes;
use wharfie_volume::secret::Secrets;

use super::{DaemonConfig, RunError};

/// Returns whether this is the node with the default data root. Other nodes on the same machine, as
/// in tests, do not change the machine's configuration.
pub(super) fn is_default_instance(config: &DaemonConfig) -> bool {
    Instance::of_root(&config.data_root) == Instance::default()
}

/// Opens the drivers, and also returns the stream of container exits.
pub(super) async fn open_drivers(
    config: &DaemonConfig,
    membership: &Arc<Membership>,
    clock: Clock,
) -> Result<(Drivers, mpsc::Receiver<ExitEvent>), RunError> {
    let (root, exec_root) = (&config.data_root, &config.exec_root);
    let (containers, exit_event_rx) = Containers::open(&root.join("containers"), exec_root).await?;
    let mirrors = config.registry_mirrors.iter().map(String::as_str);
    let registry_hosts =
        RegistryHosts::of_system(config.insecure_registries.clone()).with_mirrors(mirrors);
    let policy = ImagePolicy {
        rules: config.image_policy.clone(),
        registry_hosts: registry_hosts.clone(),
        signatures: root.join("image-signatures"),
    };
    let images = Images::open(
        &root.join("images"),
        registry_hosts,
        used_images(&containers),
    )
    .await?;
    let registry = config.registry.as_ref();
    let registry = registry.map(|registry| registry.name.clone());
    let peer_images = PeerImages::new(membership.clone(), images.clone(), registry);
    if is_default_instance(config) {
        networkd::exclude_interfaces().await;
    }
    let networks = Networks::open(NetworksConfig {
        instance: Instance::of_root(root),
        state_dir: exec_root.join("network"),
        mtu: config.mtu,
    })
    .await?;
    if let Err(error) = blocking(apparmor::load_default).await {
        warn!(%error, "containers run without an AppArmor profile");
    }
    let drivers = Drivers {
        readiness_delay: config.readiness.map(|it| it.delay).unwrap_or_default(),
        leases: wharfie_host::leases::RunLeases::new(&config.exec_root),
        defaults: ContainerDefaults {
            apparmor: apparmor::default_profile().map(str::to_owned),
            ..config.defaults.clone()
        },
        containers,
        puller: Arc::new(Puller::new(images.clone(), peer_images, policy)),
        images,
        networks,
        dns: NameServers::new(exec_root).map_err(own_program)?,
        http_ingress: IngressProcess::new(exec_root, root, &config.trusted_proxies)
            .map_err(own_program)?,
        volumes: Arc::new(Volumes::open(&root.join("volumes"))?),
        secrets: Arc::new(Secrets::new(exec_root)),
        clock,
        api_sockets: ApiSockets::new(exec_root, &config.listen),
        cgroup_parent: PathBuf::from("/wharfie"),
    };
    Ok((drivers, exit_event_rx))
}

pub(super) fn own_program(source: std::io::Error) -> RunError {
    RunError::Io {
        action: "read",
        path: "/proc/self/exe".into(),
        source,
    }
}

/// Tells the image store which images and layers the containers use, so that it does not delete
/// them.
fn used_images(containers: &Arc<Containers>) -> UsedImages {
    let containers = containers.clone();
    Box::new(move || {
        let uses = containers.image_uses()?;
        let used = uses.into_iter().map(|used| {
            let (id, name) = used.image.map(|image| (image.id, image.name)).unzip();
            UsedImage {
                id: id.unwrap_or_default(),
                name: name.unwrap_or_default(),
                layers: used.layers,
            }
        });
        Ok(used.collect())
    })
}
