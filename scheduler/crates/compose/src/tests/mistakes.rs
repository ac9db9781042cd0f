//! Snapshots of complete error messages for common mistakes.

mod autoscale;
mod reference;
mod service;
mod storage;
mod top;
mod yaml;

use wharfie_syntax::diagnostic::Color;

use super::Case;

/// Returns the rendered errors of a project.
#[track_caller]
fn shown(text: &str) -> String {
    match Case::new(text).load() {
        Ok(_) => panic!("the project loads"),
        Err(error) => error.render(Color::Plain).replace("/shop/", ""),
    }
}

/// Returns the rendered errors of a service `web` with an additional line.
#[track_caller]
fn web(line: &str) -> String {
    shown(&format!(
        "services:\n  web:\n    image: nginx\n    {line}\n"
    ))
}
