//! The last lines of `up`: where the services can be reached.
//!
//! Only domains are listed. A published port says nothing about its protocol, and a file without
//! domains prints what Docker Compose prints.

use wharfie_model::http_route::HttpRoute;
use wharfie_model::stack::Stack;
use wharfie_output as output;

use crate::progress::Progress;
use crate::project::Context;

/// Prints the URLs of the services in `scope` after the progress, unless that is hidden or JSON.
pub(super) fn print(context: &Context, stack: &Stack, scope: &[String]) {
    if matches!(context.progress(""), Progress::Quiet | Progress::Json) {
        return;
    }
    for service in scope.iter().filter_map(|name| stack.services.get(name)) {
        for url in service.routes.iter().map(HttpRoute::url) {
            output::note(format!("{} is at {url}", service.name));
        }
    }
}
