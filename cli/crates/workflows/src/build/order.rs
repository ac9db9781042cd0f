//! Finds the services whose images another service's Dockerfile uses, so that they are built first.

use std::collections::BTreeMap;

use wharfie_build_input::BuildRequest;
use wharfie_build_input::base_names;
use wharfie_image::Reference;

/// Returns the request's base images that are built by one of `requests`, as pairs of the name in
/// the Dockerfile and the service that builds it.
///
/// A name that the request itself builds refers to the previous version of that image, and is
/// omitted.
pub(super) fn built_bases<'a>(
    request: &BuildRequest,
    requests: &BTreeMap<&'a str, BuildRequest>,
) -> Vec<(String, &'a str)> {
    let mut found = Vec::new();
    for name in base_names(request) {
        let Ok(base) = name.parse::<Reference>() else {
            continue;
        };
        let builds_it = |request: &BuildRequest| {
            let mut tags = request.tags.iter();
            tags.any(|tag| tag.parse::<Reference>().is_ok_and(|tag| tag == base))
        };
        if !builds_it(request) {
            let builders = requests.iter().filter(|(_, other)| builds_it(other));
            found.extend(builders.map(|(service, _)| (name.clone(), *service)));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(dockerfile: &str, expected: &[&str]) {
        let request = |tag: &str, text: &str| BuildRequest {
            tags: vec![tag.to_owned()],
            text: text.to_owned(),
            ..BuildRequest::default()
        };
        let requests = BTreeMap::from([
            ("app", request("app", dockerfile)),
            ("base", request("mybase", "FROM scratch")),
        ]);
        let found = built_bases(&requests["app"], &requests);
        let services = Vec::from_iter(found.into_iter().map(|(_, service)| service));
        assert_eq!(services, expected, "{dockerfile}");
    }

    #[test]
    fn a_base_image_is_found_however_it_is_written() {
        check("FROM mybase", &["base"]);
        check("FROM docker.io/library/mybase:latest", &["base"]);
        check("ARG BASE=mybase\nFROM $BASE", &["base"]);
        check("FROM scratch\nCOPY --from=mybase /a /a", &["base"]);
        check("FROM mybase:2", &[]);
        check("FROM scratch AS mybase\nFROM mybase", &[]);
        check("FROM mybase AS unused\nFROM scratch", &[]);
        check("FROM app", &[]);
    }
}
