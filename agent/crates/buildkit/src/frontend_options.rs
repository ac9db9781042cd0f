//! Reads lists and maps from the options of BuildKit's Dockerfile frontend, which are flat strings.

use std::collections::BTreeMap;

use wharfie_model::notation::option::OptionError;

use crate::grpc::Status;

/// Returns the options whose names start with `prefix`, keyed by the rest of the name.
pub(crate) fn below(options: &BTreeMap<String, String>, prefix: &str) -> BTreeMap<String, String> {
    let named = options.iter();
    named
        .filter_map(|(name, value)| Some((name.strip_prefix(prefix)?.to_owned(), value.clone())))
        .collect()
}

pub(crate) fn platforms(options: &BTreeMap<String, String>) -> Vec<String> {
    let list = options
        .get("platform")
        .map(String::as_str)
        .unwrap_or_default();
    let platforms = list.split(',').filter(|platform| !platform.is_empty());
    platforms.map(str::to_owned).collect()
}

/// Parses the comma-separated items of an option.
pub(crate) fn parse_list<T, C: FromIterator<T>>(
    list: Option<&String>,
    parse: fn(&str) -> Result<T, OptionError>,
) -> Result<C, Status> {
    let items = list.into_iter().flat_map(|list| list.split(','));
    let parsed: Result<C, _> = items.filter(|item| !item.is_empty()).map(parse).collect();
    parsed.map_err(Status::invalid)
}
