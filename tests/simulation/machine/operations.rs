//! Executes the operations of the node loop on a machine.

use std::collections::BTreeMap;
use std::time::Duration;

use wharfie_model::assignment::AssignedTask;
use wharfie_model::id::ContainerId;
use wharfie_model::join::Namespace;
use wharfie_model::service::RestartCondition;
use wharfie_model::task::{BorrowedVolumes, Health, HealthStatus};
use wharfie_model::time::Timestamp;
use wharfie_node::host::{
    AnonymousVolumes, ContainerPhase, Done, Hooks, HostEvent, NamespaceIds, Op, OpError, Run,
};

use super::{Container, MachineState, Mounted, Place, image};
use crate::project::is_job;

impl MachineState {
    pub(super) fn execute(&mut self, op: &Op, now: Timestamp) -> Result<Done, OpError> {
        match op {
            Op::EnsureNetwork(network) => {
                self.networks.insert(network.id.clone(), network.clone());
            }
            Op::RemoveNetwork(id) => {
                let user = self
                    .running_containers()
                    .map(|container| &container.task)
                    .find(|task| task.interfaces.iter().any(|it| it.network == *id))
                    .map(|task| task.id.clone());
                if let Some(task) = user {
                    self.report_violation(format!("network {id} is removed while {task} uses it"));
                }
                self.networks.remove(id);
            }
            Op::EnsureVolume(spec) => self.files.ensure_volume(spec),
            Op::RemoveVolume(name) => {
                let is_in_use = (self.running_containers())
                    .flat_map(|container| &container.mounts)
                    .any(|mount| mount.place == Place::of(name));
                if is_in_use {
                    return Err(failure("the volume is in use"));
                }
                self.files.remove_volume(name);
            }
            Op::Prepare(run) => return self.prepare(run),
            Op::Start(run) => return self.start(run, now),
            Op::Adopt(run) => return self.adopt(run, now),
            Op::Reconnect(_) | Op::PostStart(_) | Op::PreStop { .. } | Op::Drain { .. } => {}
            Op::Signal { container, .. } => {
                let task = self.containers.get(container);
                self.signalled
                    .extend(task.map(|container| container.task.id.clone()));
                let is_ignored = !self.is_reliable && self.random.happens(30);
                let time_to_stop = Duration::from_millis(self.random.between(1, 1500));
                if let Some(container) = self.containers.get_mut(container)
                    && !is_ignored
                {
                    container.exit = Some((self.elapsed + time_to_stop, 143));
                }
            }
            Op::Kill(container) => self.end_container(container, 137, now),
            Op::Release(id) => self.release(id),
            Op::Remove {
                container: id,
                volumes,
                ..
            } => {
                if self.containers.get(id).is_some_and(Container::is_running) {
                    self.report_violation(format!("container {id} is removed while it runs"));
                }
                self.containers.remove(id);
                if *volumes == AnonymousVolumes::Remove {
                    self.files.remove_anonymous(id);
                }
            }
        }
        Ok(Done::Ok)
    }

    fn prepare(&mut self, run: &Run) -> Result<Done, OpError> {
        let id = &run.task.container;
        if self.containers.get(id).is_some_and(Container::is_running) {
            self.report_violation(format!("{} is prepared while {id} runs", run.task.id));
        }
        if run.task.spec.image == image::MISSING {
            return Err(failure("there is no such image"));
        }
        let mut mounts = self.files.prepare(run).map_err(|reason| failure(&reason))?;
        mounts.extend(self.borrowed_mounts(&run.task));
        let container = Container {
            task: run.task.clone(),
            phase: ContainerPhase::Prepared,
            mounts,
            namespaces: NamespaceIds::new(),
            health: None,
            probe_at: None,
            exit: None,
        };
        let borrowed_volumes = container.borrowed_volumes();
        self.containers.insert(id.clone(), container);
        let image_id = format!("sha256:{}", run.task.spec.image);
        Ok(Done::Prepared {
            image_id,
            anonymous_volumes: self.files.anonymous_of(id).is_some(),
            anonymous_mounts: self.files.anonymous_mounts(id),
            borrowed_volumes,
        })
    }

    /// Returns the mounts that a container gets through `volumes_from`.
    fn borrowed_mounts(&self, task: &AssignedTask) -> Vec<Mounted> {
        let sources = task.spec.volumes_from.iter().filter_map(|from| {
            let owner = self.containers.get(task.joins.get(&from.key())?)?;
            Some(owner.mounts.iter().map(|mount| Mounted {
                place: mount.place.clone(),
                is_writable: mount.is_writable && !from.read_only,
                is_borrowed: true,
            }))
        });
        sources.flatten().collect()
    }

    /// Returns the namespaces of a new process: its own, except for those that it joins.
    fn namespaces(&self, task: &AssignedTask, pid: u32) -> Result<NamespaceIds, OpError> {
        let id = |kind: Namespace| {
            let Some(owner) = task.joins.get(&kind.into()) else {
                return Ok((kind, u64::from(pid)));
            };
            let owner = self.containers.get(owner).filter(|it| it.is_running());
            let owner = owner.ok_or_else(|| failure("the container to join does not run"))?;
            Ok((kind, owner.namespaces[&kind]))
        };
        Namespace::ALL.into_iter().map(id).collect()
    }

    /// Reports a start that a correct node would not attempt.
    fn check_start(&mut self, run: &Run) {
        let task = &run.task;
        let missing = run
            .networks
            .iter()
            .find(|network| !self.networks.contains_key(&network.id));
        if let Some(network) = missing {
            self.report_violation(format!(
                "{} is started without network {}",
                task.id, network.id
            ));
        }
        let starts = self.starts.entry(task.id.clone()).or_default();
        *starts += 1;
        if *starts > 1 && task.restart.condition == RestartCondition::Never {
            self.report_violation(format!("{} must run once, and runs again", task.id));
        }
    }

    fn start(&mut self, run: &Run, now: Timestamp) -> Result<Done, OpError> {
        self.check_start(run);
        let task = &run.task;
        self.last_pid += 1;
        let pid = self.last_pid;
        let (namespaces, borrowed) = (self.namespaces(task, pid)?, self.borrowed_mounts(task));
        let lifetime = Duration::from_millis(self.random.between(100, 3000));
        let Some(container) = self.containers.get_mut(&task.container) else {
            return Err(failure("there is no such container"));
        };
        if container.phase != ContainerPhase::Prepared || container.task.id != task.id {
            let violation = format!(
                "{} is started while {} is {:?}",
                task.id, container.task.id, container.phase
            );
            self.report_violation(violation);
            return Err(failure("the container is not prepared"));
        }
        container.mounts.retain(|mount| !mount.is_borrowed);
        container.mounts.extend(borrowed);
        if (container.mounts.iter()).any(|mount| self.files.read(&mount.place).is_none()) {
            return Err(failure("the source of a mount does not exist"));
        }
        // Its addresses may have changed since it was prepared.
        container.task = task.clone();
        container.phase = ContainerPhase::Running {
            pid,
            started_at: now,
        };
        container.namespaces = namespaces;
        container.health = task.spec.healthcheck.as_ref().map(|_| starting());
        container.probe_at = Some(self.elapsed + lifetime / 3);
        container.exit = match task.spec.image.as_str() {
            image::CRASHING => Some((self.elapsed + lifetime, 1)),
            _ => is_job(&task.service).then_some((self.elapsed + lifetime, 0)),
        };
        Ok(container.started(pid, now, Hooks::after_start_of(task)))
    }

    fn adopt(&mut self, run: &Run, now: Timestamp) -> Result<Done, OpError> {
        let id = &run.task.container;
        let Some(container) = self.containers.get(id) else {
            return Err(failure("there is no such container"));
        };
        match container.phase.clone() {
            ContainerPhase::Running { pid, started_at } => {
                Ok(container.started(pid, started_at, Hooks::Idle))
            }
            // The container has exited since the node observed it, so the node also gets the event.
            ContainerPhase::Ended(exit) => {
                let done = container.started(1, exit.started_at.unwrap_or(now), Hooks::Idle);
                self.send(HostEvent::Ended {
                    container: id.clone(),
                    task: run.task.id.clone(),
                    exit,
                });
                Ok(done)
            }
            _ => Err(failure("the container does not run")),
        }
    }

    fn release(&mut self, id: &ContainerId) {
        let Some(container) = self.containers.get_mut(id) else {
            return;
        };
        if let ContainerPhase::Ended(exit) = &container.phase {
            container.phase = ContainerPhase::Released(exit.clone());
        } else if container.is_running() {
            self.report_violation(format!("container {id} is released while it runs"));
        }
    }
}

impl Container {
    /// Returns the named volumes that the container has through `volumes_from`.
    fn borrowed_volumes(&self) -> Option<BorrowedVolumes> {
        let names = self.mounts.iter().filter_map(|mount| match &mount.place {
            Place::Volume(name) if mount.is_borrowed => Some(name.clone()),
            _ => None,
        });
        (!self.task.spec.volumes_from.is_empty()).then(|| BorrowedVolumes::new(names.collect()))
    }

    fn started(&self, pid: u32, started_at: Timestamp, hooks: Hooks) -> Done {
        Done::Started {
            pid,
            started_at,
            ports: BTreeMap::new(),
            health: self.health.clone(),
            hooks,
            namespaces: self.namespaces.clone(),
            networks: (self.task.interfaces.iter())
                .map(|interface| interface.network.clone())
                .collect(),
            borrowed_volumes: self.borrowed_volumes(),
            warnings: Vec::new(),
        }
    }
}

fn starting() -> Health {
    Health {
        status: HealthStatus::Starting,
        failing_streak: 0,
        retries: 3,
        last_probe: None,
        is_paused: false,
        healthy_after: None,
        was_healthy: false,
    }
}

pub(super) fn failure(reason: &str) -> OpError {
    OpError::new(reason)
}
