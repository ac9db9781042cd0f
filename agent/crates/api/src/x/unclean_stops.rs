//! `GET /x/unclean-stops?since=`: tells a command what went wrong with the stops since it began.

use wharfie_api_types::x::container::UncleanStops;
use wharfie_model::unclean_stop::UncleanStop;

use crate::Context;
use crate::endpoint::body::Json;
use crate::error::bad_request;
use crate::request::ApiRequest;
use crate::response::ApiResult;

pub(super) fn list(context: &Context, request: &ApiRequest) -> ApiResult<Json<UncleanStops>> {
    let state = context.state();
    let since = request.params.number("since")?.map(u64::try_from);
    let since = (since.transpose()).map_err(|_| bad_request("`since` must not be negative"))?;
    let stops = (state.unclean_stops.iter())
        .filter(|stop| since.is_some_and(|since| stop.revision > since))
        .filter(|stop| (request.scope()).is_none_or(|it| stop.stack.as_ref() == Some(&it.stack)));
    Ok(Json(UncleanStops {
        revision: state.version,
        stops: stops.map(|stop| UncleanStop::clone(stop)).collect(),
    }))
}
