//! Admits the requests of a caller that is limited to one stack: a CI token, or a Git source.
//!
//! ```text
//! request ─► token still valid? ─► endpoint listed? ─► object of the stack? ─► handler ─► leader
//!                  401                   403                   403             images      definitions
//! ```
//!
//! | where | what it decides |
//! |---|---|
//! | [`token`] | which token a connection acts for, and when its requests end |
//! | [`permission`] | which endpoints exist for a scope (pure) |
//! | [`image_name`] | the names under which a scope's builds are stored (pure) |
//! | `x::scoped` | images, builds, and copies of project files |
//! | [`scheduler::scope`] | every attribute of a stack, in the decision that commits it |

pub(crate) mod image_name;
pub(crate) mod token;

use std::collections::BTreeMap;

use http::{HeaderValue, Response};
use scheduler::scope::Refusal;
use serde::de::IgnoredAny;
use wharfie_api_types::header::SCOPE_HEADER;
use wharfie_api_types::x::cluster::ClusterInfo;
use wharfie_model::scope::StackScope;
use wharfie_sys::body::Body;

use crate::docker::{lookup, system};
use crate::endpoint::permission::{self, Permission};
use crate::endpoint::{Endpoint, ImageEndpoint};
use crate::error::EngineError;
use crate::request::ApiRequest;
use crate::{Context, response};

/// The other filters look up objects, and would tell whether they exist.
const CONTAINER_FILTERS: [&str; 4] = ["id", "label", "name", "status"];

/// What becomes of a request that is not refused.
pub(crate) enum Admitted {
    Route(Endpoint),
    Answered(Response<Body>),
}

/// Applies the caller's scope, if it has one.
///
/// # Errors
///
/// Returns a 403 error for everything that is not listed.
pub(crate) fn admit(
    context: &Context,
    request: &ApiRequest,
    endpoint: Endpoint,
) -> Result<Admitted, EngineError> {
    let Some(scope) = request.scope() else {
        return Ok(Admitted::Route(endpoint));
    };
    let refuse = |what: String| Err(Refusal::of(scope, what, None).into());
    let endpoint = match permission::of(&endpoint) {
        Permission::Denied => return refuse(format!("`{} {}`", request.method(), endpoint.path())),
        Permission::Stack(name) if name != scope.stack => {
            return Err(Refusal::of_other_stack(scope, name).into());
        }
        Permission::Containers if !has_own_filters(request) => return refuse("this filter".into()),
        Permission::Stack(_) | Permission::Containers | Permission::Handler => endpoint,
        Permission::Container(name, with_id) => with_id(container_id(context, scope, name)?).into(),
        Permission::Image(name) => {
            let name = image_name::of(&scope.stack, name)?;
            ImageEndpoint::Inspect { name }.into()
        }
        Permission::Ping => {
            let mut response = system::ping(context, request.method().as_str());
            let value = HeaderValue::from_static("stack");
            response.headers_mut().insert(SCOPE_HEADER, value);
            return Ok(Admitted::Answered(response));
        }
        Permission::NoCluster => {
            return response::json(&ClusterInfo::default()).map(Admitted::Answered);
        }
        Permission::NoPulls => return response::json(&[(); 0]).map(Admitted::Answered),
    };
    Ok(Admitted::Route(endpoint))
}

/// Resolves a container once, because its name may pass to another stack's container.
fn container_id(context: &Context, scope: &StackScope, name: &str) -> Result<String, EngineError> {
    let is_full_id = name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    match lookup::container(&context.state(), name) {
        Ok(found) if found.service.stack.as_ref() == Some(&scope.stack) => Ok(found.id.to_string()),
        // One of the stack's containers has just been removed. Nobody can guess an ID.
        Err(error) if is_full_id => Err(error),
        Ok(_) | Err(_) => Err(Refusal::of(scope, format!("container `{name}`"), None).into()),
    }
}

fn has_own_filters(request: &ApiRequest) -> bool {
    let text = request.params.get("filters").unwrap_or("{}");
    match serde_json::from_str::<BTreeMap<String, IgnoredAny>>(text) {
        Ok(filters) => (filters.keys()).all(|name| CONTAINER_FILTERS.contains(&name.as_str())),
        // The handler reports it.
        Err(_) => true,
    }
}
