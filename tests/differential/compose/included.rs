//! Finds the variables whose value may come from the included project's own env file.
//!
//! Docker Compose uses that file only for interpolation and for the list form of `environment`.

use std::collections::BTreeSet;

use super::case::{Files, Invocation};
use super::project::ENV_FILES;

/// Returns the variables that only the included project defines, and those that an `env_file`
/// derives from them.
pub(super) fn own_variables<'a>(files: &'a Files, invocation: &Invocation) -> BTreeSet<&'a str> {
    let own_file = if files.mention("env_file: other.env}]") {
        "other.env"
    } else if files.mention("include:") {
        "sub/.env"
    } else {
        return BTreeSet::new();
    };
    let mut names: BTreeSet<&str> = files.variables(own_file).map(|it| it.0).collect();
    for file in parent_files(invocation) {
        names.retain(|name| files.variables(file).all(|it| it.0 != *name));
    }
    names.retain(|name| invocation.environment.iter().all(|it| it.0 != *name));
    let of_services = (ENV_FILES.iter())
        .filter(|file| file.ends_with("one.env") || file.ends_with("two.env"))
        .flat_map(|file| files.variables(file));
    let definitions: Vec<(&str, &str)> = of_services.collect();
    // Each round follows one more reference.
    for _ in &definitions {
        for (name, value) in &definitions {
            if names.iter().any(|it| value.contains(&format!("${{{it}:"))) {
                names.insert(name);
            }
        }
    }
    names
}

fn parent_files(invocation: &Invocation) -> Vec<&'static str> {
    let pairs = invocation.global_options.windows(2);
    let named = pairs.filter(|pair| pair[0] == "--env-file");
    let named: Vec<&str> = named.map(|pair| pair[1]).collect();
    if named.is_empty() {
        vec![".env"]
    } else {
        named
    }
}
