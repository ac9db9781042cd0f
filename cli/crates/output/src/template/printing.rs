//! Prints `null` the way Go prints the zero value of a field's type.
//!
//! ```text
//! {{.State.Health}}           <nil>         a pointer
//! {{.HostConfig.CapAdd}}      []            a list
//! {{.Config.Labels.none}}     <no value>    a key that the map lacks
//! ```
//!
//! Scripts compare against these strings. `gotmpl` has no type information and prints `<no value>`
//! for all of them, so the names in a path are passed to a function instead: `{{.State.Health}}` is
//! executed as `{{FUNCTION . "State" "Health"}}`.

use std::sync::Arc;

use gotmpl::parse::{CommandNode, Expr, ListNode, Node, PipeNode};
use gotmpl::{TemplateError, Value};

use super::absent::is_text_map;

/// A function name that cannot occur in a user's template.
pub(super) const FUNCTION: &str = "print field";

/// Lists that the API encodes as `null` when empty.
const LISTS: [&str; 22] = [
    "Aliases",
    "Binds",
    "CapAdd",
    "CapDrop",
    "Cmd",
    "DNSNames",
    "DeviceCgroupRules",
    "DeviceRequests",
    "Entrypoint",
    "Env",
    "ExecIDs",
    "ExtraHosts",
    "GroupAdd",
    "Links",
    "MaskedPaths",
    "OnBuild",
    "ReadonlyPaths",
    "SecondaryIPAddresses",
    "SecondaryIPv6Addresses",
    "SecurityOpt",
    "Shell",
    "VolumesFrom",
];

/// Rewrites every action that prints a field into a call to the function.
pub(super) fn call_function(list: &mut ListNode) {
    for node in &mut list.nodes {
        match node {
            Node::Action(action) => replace_path(&mut action.pipe),
            Node::If(branch) | Node::Range(branch) | Node::With(branch) => {
                call_function(&mut branch.body);
                branch.else_body.iter_mut().for_each(call_function);
            }
            Node::List(list) => call_function(list),
            Node::Text(_)
            | Node::Template(_)
            | Node::Define(_)
            | Node::Break(_)
            | Node::Continue(_) => {}
        }
    }
}

fn replace_path(pipe: &mut PipeNode) {
    let ([CommandNode { args, .. }], []) = (pipe.commands.as_mut_slice(), pipe.decl.as_slice())
    else {
        return;
    };
    let (start, names) = match args.as_slice() {
        [Expr::Field(at, names)] => (Expr::Dot(*at), names),
        [Expr::Variable(at, variable, names)] if !names.is_empty() => {
            (Expr::Variable(*at, variable.clone(), Vec::new()), names)
        }
        _ => return,
    };
    let at = start.pos();
    let names = names
        .iter()
        .map(|name| Expr::String(at, Arc::from(name.as_str())));
    let function = Expr::Identifier(at, FUNCTION.into());
    let call: Vec<Expr> = [function, start].into_iter().chain(names).collect();
    *args = call;
}

/// Looks up a field of a value by its path.
pub(super) fn field(args: &[Value]) -> Result<Value, TemplateError> {
    let mut args = args.iter();
    let mut value = args.next().cloned().unwrap_or(Value::Nil);
    let mut parent = "";
    let mut name = "";
    for next in args {
        (parent, name) = (name, next.as_str().unwrap_or_default());
        value = match &value {
            Value::Map(fields) => match fields.get(name) {
                Some(field) => field.clone(),
                None => {
                    let key = name.to_owned();
                    return Err(TemplateError::MissingKey { key });
                }
            },
            Value::Nil if is_text_map(parent) => Value::Nil,
            Value::Nil => {
                let text = format!("{parent} is null, and has no field {name}");
                return Err(TemplateError::Exec(text));
            }
            other => {
                let kind = other.type_name();
                let text = format!("{parent} is a {kind}, and has no field {name}");
                return Err(TemplateError::Exec(text));
            }
        };
    }
    if value != Value::Nil {
        return Ok(value);
    }
    let empty = if is_text_map(parent) {
        "<no value>"
    } else if is_text_map(name) || name == "Volumes" {
        "map[]"
    } else if LISTS.contains(&name) {
        "[]"
    } else {
        "<nil>"
    };
    Ok(Value::String(empty.into()))
}
