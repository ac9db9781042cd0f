//! Finds the volume that a stack has left under a former name.

use std::sync::Arc;

use wharfie_model::data::{Data, DataRecord};
use wharfie_model::service::Service;
use wharfie_model::task::Task;

use crate::state::State;

/// Returns the lost anonymous volumes of a slot that has another `container_name` by now. Only the
/// first slot can have such a name.
pub(super) fn under_former_name(state: &State, service: &Service, task: &Task) -> Option<Data> {
    let stack = service.stack.as_ref().filter(|_| task.slot == 1)?;
    let prefix = format!("{stack}-{}-", service.spec.name);
    let is_of_slot = |record: &&Arc<DataRecord>| {
        let Data::AnonymousVolumes {
            service: Some(id),
            container,
        } = &record.data
        else {
            return false;
        };
        let number = (container.strip_prefix(&prefix)).and_then(|it| it.parse::<u32>().ok());
        *id == service.id && number.is_none_or(|it| it == 1) && record.copies.is_lost()
    };
    (state.data.values().find(is_of_slot)).map(|record| record.data.clone())
}
