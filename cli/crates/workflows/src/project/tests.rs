use super::*;

/// Checks the selected services of a project in which `debug` belongs to an inactive profile.
#[track_caller]
fn check(named: &str, existing: &str, orphans: OrphanSelection, expected: Option<&str>) {
    let set = |names: &str| names.split_whitespace().map(str::to_owned).collect();
    let project = ProjectNames {
        name: "shop".into(),
        services: set("web db debug"),
        inactive: set("debug"),
        volumes: None,
        networks: BTreeSet::new(),
    };
    let named: Vec<String> = named.split_whitespace().map(str::to_owned).collect();
    let selected = project.select(&named, existing.split_whitespace(), orphans);
    assert_eq!(
        selected.map(|names| names.join(" ")).as_deref(),
        expected,
        "{named:?} of {existing}"
    );
}

#[test]
fn services_of_inactive_profiles_are_selected_only_by_name() {
    for orphans in [OrphanSelection::Include, OrphanSelection::Exclude] {
        check("", "web db debug", orphans, Some("web db"));
        check("debug", "web db debug", orphans, Some("debug"));
        check("", "debug", orphans, None);
        check("", "web db", orphans, Some(""));
    }
}

#[test]
fn services_of_other_compose_files_are_selected_only_by_name_or_as_orphans() {
    check("", "web old", OrphanSelection::Exclude, Some("web"));
    check("", "old", OrphanSelection::Exclude, None);
    check("old", "web old", OrphanSelection::Exclude, Some("old"));
    check("", "web old", OrphanSelection::Include, Some(""));
}
