//! Translates a container's `logging` into the settings of its shim.

use std::collections::BTreeMap;

use wharfie_image::Image;
use wharfie_model::assignment::AssignedTask;
use wharfie_model::container::LogDriver;
use wharfie_model::id::NO_STACK;
use wharfie_model::log_driver::{self, LogOptionError, TagValues};
use wharfie_model::service::{PROJECT_LABEL, STACK_LABEL, inherited_labels};
use wharfie_runtime::log::LogForwarding;
use wharfie_runtime::{LogFiles, LogOptions};

/// Docker's default for its own bounded driver, `local`.
const LOG_MAX_SIZE: u64 = 20 * 1024 * 1024;
const LOG_MAX_FILES: u32 = 5;

pub(super) fn options(task: &AssignedTask, image: &Image) -> Result<LogOptions, LogOptionError> {
    let logging = &task.spec.logging;
    let files = match logging.driver {
        LogDriver::None => None,
        LogDriver::File => Some(LogFiles {
            max_size: logging.max_size.unwrap_or(LOG_MAX_SIZE),
            max_files: logging.max_file.unwrap_or(LOG_MAX_FILES),
        }),
    };
    let forwarding = forwarding(task, image)?;
    Ok(LogOptions { files, forwarding })
}

fn forwarding(task: &AssignedTask, image: &Image) -> Result<Option<LogForwarding>, LogOptionError> {
    let logging = &task.spec.logging;
    let Some(destination) = log_driver::destination(logging.driver_name(), &logging.options)?
    else {
        return Ok(None);
    };
    let hostname = nix::unistd::gethostname().unwrap_or_default();
    let values = TagValues {
        id: task.container.as_str(),
        name: &task.name,
        image_id: &image.id.to_string(),
        image_name: &task.spec.image,
        hostname: &hostname.to_string_lossy(),
        command: command(task, image),
        environment: (task.spec.environment.iter())
            .filter_map(|(name, value)| Some(format!("{name}={}", value.as_ref()?)))
            .collect(),
        labels: labels(task, image),
    };
    Ok(Some(LogForwarding {
        destination,
        tag: log_driver::tag(&logging.options, &values)?,
        hostname: hostname.to_string_lossy().into_owned(),
        fields: journal_fields(task, &values.labels),
    }))
}

fn command(task: &AssignedTask, image: &Image) -> Vec<String> {
    let (spec, defaults) = (&task.spec, &image.config.defaults);
    let entrypoint = spec.entrypoint.as_ref().or(defaults.entrypoint.as_ref());
    let inherited = defaults.cmd.as_ref().filter(|_| spec.entrypoint.is_none());
    let arguments = spec.command.as_ref().or(inherited);
    entrypoint
        .into_iter()
        .chain(arguments)
        .flatten()
        .cloned()
        .collect()
}

fn labels(task: &AssignedTask, image: &Image) -> BTreeMap<String, String> {
    let mut labels = inherited_labels(&image.config.defaults.labels);
    if let Some(stack) = &task.stack {
        labels.insert(PROJECT_LABEL.to_owned(), stack.clone());
        labels.insert(
            "com.docker.compose.service".to_owned(),
            task.service.clone(),
        );
        if stack != NO_STACK {
            labels.insert(STACK_LABEL.to_owned(), stack.clone());
        }
    }
    labels.extend(task.spec.labels.clone());
    labels
}

/// Returns Docker's journal fields, plus the labels and variables listed in the `labels` and `env`
/// options.
fn journal_fields(task: &AssignedTask, labels: &BTreeMap<String, String>) -> Vec<(String, String)> {
    let spec = &task.spec;
    let own = [
        ("CONTAINER_ID", task.container.short()),
        ("CONTAINER_ID_FULL", task.container.as_str()),
        ("CONTAINER_NAME", &task.name),
        ("IMAGE_NAME", &spec.image),
    ];
    own.into_iter()
        .chain(log_driver::attributes(
            &spec.logging.options,
            labels,
            &spec.environment,
        ))
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}
