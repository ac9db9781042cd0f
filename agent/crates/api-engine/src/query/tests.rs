use super::*;

fn params(query: &str) -> Params {
    Params::of(&format!("http://d/x?{query}").parse().unwrap())
}

#[test]
fn flags_are_read_as_docker_reads_them() {
    let all = |query: &str| params(query).flag("all");
    assert!(all("all=1") && all("all=true") && all("all=True") && all("all=yes"));
    assert!(!all("") && !all("all=") && !all("all=0") && !all("all=False"));
    assert!(params("").flag_or_true("stream"));
    assert!(!params("stream=false").flag_or_true("stream"));
}

#[test]
fn values_are_decoded_and_numbers_checked() {
    assert_eq!(
        params("names=a&names=b%2Fc")
            .all("names")
            .collect::<Vec<_>>(),
        ["a", "b/c"]
    );
    assert_eq!(params("t=-1").number("t").unwrap(), Some(-1));
    assert!(params("t=soon").number("t").is_err());
}
