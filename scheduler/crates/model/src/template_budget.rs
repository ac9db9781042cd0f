//! Executes a Go template that a tenant has written, with limits on its work, its values and its result.
//!
//! `gotmpl` has no such limits, so the parsed template is rewritten to pay for what it does:
//!
//! ```text
//! {{range .A}}{{print .B}}{{end}}   ─►   {{range .A}}{{steps 6}}{{print (bytes .B) | bytes}}{{end}}
//! ```
//!
//! Each block pays for its own steps whenever it is entered. A function pays for its arguments before it runs, and for
//! its result afterward. Nothing reads a clock, so all managers arrive at the same result.
//!
//! Managers cannot leave templates to the nodes, because placement needs the expanded names of volumes.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use gotmpl::parse::{
    ActionNode, CommandNode, Expr, ListNode, Node, Number, PipeNode, Pos, SmolStr,
};
use gotmpl::{FuncMap, Template, TemplateError, Value, ValueFunc};
use thiserror::Error;

use crate::go_template::{self, Mistake};

/// The work that a template may do for each byte that it may produce. The unit of work is to handle one byte.
const WORK_PER_BYTE: usize = 4;
/// The work of evaluating one word of an action.
const STEP: usize = 16;
/// The work of calling `printf`, which parses a template.
const PRINTF_CALL: usize = 256;
/// The size of a value, apart from its text.
const VALUE_BYTES: usize = 8;
/// The widest field that `printf` pads.
const MAX_WIDTH: usize = 1 << 16;
/// Parsing takes memory in proportion to the length, and stack for each `else if`.
const MAX_TEXT_BYTES: usize = 1 << 20;
const MAX_ELSE_IFS: usize = 200;

/// Names that cannot occur in a user's template.
const ROOT: &str = "root template";
const PAY_STEPS: &str = "pay steps";
const PAY_BYTES: &str = "pay bytes";

/// A limit that a template exceeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum OverBudget {
    #[error("the template is longer than 1 MiB, or has more than {MAX_ELSE_IFS} `else if`")]
    Text,
    #[error("the template takes too many steps, or builds values that are too large")]
    Work,
    #[error("the template expands to more than {0} bytes")]
    Result(usize),
}

/// A template that cannot be parsed or executed.
#[derive(Debug, Error)]
pub enum ExecutionError {
    #[error("line {}: {}", .0.line, .0.message)]
    Syntax(Mistake),
    #[error(transparent)]
    Failed(#[from] TemplateError),
    #[error(transparent)]
    OverBudget(#[from] OverBudget),
}

/// Parses a template, unless that alone would cost too much.
///
/// # Errors
///
/// Returns the first mistake, or the limit.
pub fn parse(text: &str, functions: FuncMap) -> Result<Template, ExecutionError> {
    if text.len() > MAX_TEXT_BYTES || else_ifs(text) > MAX_ELSE_IFS {
        return Err(OverBudget::Text.into());
    }
    go_template::parse(ROOT, text, functions).map_err(ExecutionError::Syntax)
}

/// Executes a template whose result may have `max_len` bytes. Its time and memory are in proportion to that.
///
/// # Errors
///
/// Returns the first mistake, or the limit.
pub fn execute(
    text: &str,
    functions: FuncMap,
    data: &Value,
    max_len: usize,
) -> Result<String, ExecutionError> {
    let meter = Arc::new(Meter(AtomicUsize::new(
        max_len.saturating_mul(WORK_PER_BYTE),
    )));
    let mut template = parse(text, metered(functions, &meter))?;
    let names = Vec::from_iter(template.templates().into_iter().map(str::to_owned));
    for name in &names {
        if let Some(mut tree) = template.lookup(name).cloned() {
            meter_list(&mut tree);
            template = template.add_parse_tree(name, tree);
        }
    }
    let text = String::new();
    let mut output = Output { text, max_len };
    let executed = if template.lookup(ROOT).is_some() {
        template.execute_template_fmt(&mut output, ROOT, data)
    } else {
        // There is nothing but white space and definitions.
        template.execute_fmt(&mut output, data)
    };
    match executed {
        Ok(()) => Ok(output.text),
        Err(TemplateError::Write) => Err(OverBudget::Result(max_len).into()),
        Err(_) if meter.is_exhausted() => Err(OverBudget::Work.into()),
        Err(error) => Err(error.into()),
    }
}

/// Counts the `else` that begin an action and do not end it.
fn else_ifs(text: &str) -> usize {
    let is_one = |(at, word): &(usize, &str)| {
        let (before, rest) = text.split_at(*at);
        let after = rest.get(word.len()..).unwrap_or_default();
        before.trim_end().ends_with(['{', '-', '/']) && !after.trim_start().starts_with(['}', '-'])
    };
    text.match_indices("else").filter(is_one).count()
}

/// The work that is left. Functions must be `Sync`, but only one thread uses it.
struct Meter(AtomicUsize);

impl Meter {
    fn pay(&self, work: usize) -> Result<(), TemplateError> {
        let left = self.0.load(Ordering::Relaxed).saturating_sub(work);
        self.0.store(left, Ordering::Relaxed);
        if self.is_exhausted() {
            return Err(TemplateError::Exec(OverBudget::Work.to_string()));
        }
        Ok(())
    }

    fn is_exhausted(&self) -> bool {
        self.0.load(Ordering::Relaxed) == 0
    }
}

struct Output {
    text: String,
    max_len: usize,
}

impl fmt::Write for Output {
    fn write_str(&mut self, part: &str) -> fmt::Result {
        if self.text.len() + part.len() > self.max_len {
            return Err(fmt::Error);
        }
        self.text.push_str(part);
        Ok(())
    }
}

/// Adds the functions that pay. Those whose result can be far larger than their arguments pay for it in advance.
fn metered(functions: FuncMap, meter: &Arc<Meter>) -> FuncMap {
    let paying = |cost: fn(&[Value]) -> usize, function: ValueFunc| -> ValueFunc {
        let meter = meter.clone();
        Arc::new(move |args| meter.pay(cost(args)).and_then(|()| function(args)))
    };
    let first: ValueFunc = Arc::new(|args| Ok(args.first().cloned().unwrap_or(Value::Nil)));
    let nothing: ValueFunc = Arc::new(|_| Ok(Value::String("".into())));
    let steps = |args: &[Value]| match args {
        [Value::Int(work)] => usize::try_from(*work).unwrap_or(usize::MAX),
        _ => usize::MAX,
    };
    // `join` repeats its first argument between the others.
    let repeats = |args: &[Value]| args.len().saturating_sub(2) * args.first().map_or(0, size);
    let own = (functions.into_iter()).map(|(name, function)| (name, paying(repeats, function)));
    let added = [
        (PAY_STEPS, paying(steps, nothing)),
        (PAY_BYTES, paying(|args| args.iter().map(size).sum(), first)),
        ("printf", paying(printf_size, Arc::new(printf))),
    ];
    own.chain(added.map(|(name, function)| (name.to_owned(), function)))
        .collect()
}

/// Calls the built-in `printf`, which `gotmpl` does not export.
fn printf(args: &[Value]) -> Result<Value, TemplateError> {
    let operands = (0..args.len()).map(|number| format!(" (index . {number})"));
    let call = format!("{{{{printf{}}}}}", operands.collect::<String>());
    gotmpl::execute(&call, &Value::List(args.into())).map(|text| Value::String(text.into()))
}

/// Estimates the result of `printf`. With an index, each verb can print the same operand. A width pads each element.
fn printf_size(args: &[Value]) -> usize {
    let Some((Value::String(format), operands)) = args.split_first() else {
        return PRINTF_CALL;
    };
    let largest = operands.iter().map(size).max().unwrap_or(0);
    // After an index, the following verbs go through the operands again.
    let repeated = if format.contains('[') { largest } else { 0 };
    let collections = (operands.iter()).filter(|it| matches!(it, Value::List(_) | Value::Map(_)));
    let elements = collections.map(size).max().unwrap_or(VALUE_BYTES) / VALUE_BYTES;
    let of_verb = |verb: &str| {
        let flags = verb.split(char::is_alphabetic).next().unwrap_or_default();
        let numbers = flags.split(|it: char| !it.is_ascii_digit());
        let widths = (numbers.filter(|it| !it.is_empty()))
            .map(|it| it.parse().unwrap_or(MAX_WIDTH).min(MAX_WIDTH))
            .chain(flags.matches('*').map(|_| MAX_WIDTH));
        let padding = widths.sum::<usize>().saturating_mul(elements);
        padding.saturating_add(repeated)
    };
    let verbs = format.split('%').skip(1);
    verbs.map(of_verb).fold(PRINTF_CALL, usize::saturating_add)
}

fn size(value: &Value) -> usize {
    let content = match value {
        Value::String(text) => text.len(),
        Value::List(items) => items.iter().map(size).sum(),
        Value::Map(map) => map.iter().map(|(key, it)| key.len() + size(it)).sum(),
        _ => 0,
    };
    VALUE_BYTES + content
}

fn meter_list(list: &mut ListNode) {
    meter_block(list, 0);
}

/// Makes a block pay for entering it, and for its own steps. The blocks within it pay for theirs.
fn meter_block(list: &mut ListNode, entry: usize) {
    let work = STEP + entry + list.nodes.iter_mut().map(meter_node).sum::<usize>();
    let (pos, work) = (list.pos, i64::try_from(work).unwrap_or(i64::MAX));
    let pipe = call(pos, PAY_STEPS, Expr::Number(pos, Number::Int(work)));
    (list.nodes).insert(0, Node::Action(ActionNode { pos, pipe }));
}

/// Returns the work of a node, without that of its blocks and of its values.
fn meter_node(node: &mut Node) -> usize {
    match node {
        Node::Action(action) => meter_pipe(&mut action.pipe),
        Node::If(branch) | Node::Range(branch) | Node::With(branch) => {
            // A loop declares its variables again in each round.
            meter_block(&mut branch.body, names_len(&branch.pipe.decl));
            branch.else_body.iter_mut().for_each(meter_list);
            meter_pipe(&mut branch.pipe)
        }
        Node::Template(call) => STEP + call.name.len() + call.pipe.as_mut().map_or(0, meter_pipe),
        Node::List(list) => {
            meter_list(list);
            STEP
        }
        Node::Text(_) | Node::Define(_) | Node::Break(_) | Node::Continue(_) => 1,
    }
}

fn meter_pipe(pipe: &mut PipeNode) -> usize {
    let mut work = names_len(&pipe.decl);
    let has_stages = pipe.commands.len() > 1;
    for mut command in std::mem::take(&mut pipe.commands) {
        work += command.args.iter_mut().map(meter_expression).sum::<usize>();
        let (pos, first) = (command.pos, command.args.first());
        let is_call = command.args.len() > 1 || matches!(first, Some(Expr::Identifier(..)));
        // `index` does not go through its collection.
        let is_index = matches!(first, Some(Expr::Identifier(_, name)) if name == "index");
        for operand in command.args.iter_mut().skip(if is_index { 2 } else { 1 }) {
            let value = std::mem::replace(operand, Expr::Nil(pos));
            *operand = Expr::Pipe(pos, call(pos, PAY_BYTES, value));
        }
        pipe.commands.push(command);
        if is_call || has_stages {
            let args = vec![Expr::Identifier(pos, PAY_BYTES.into())];
            pipe.commands.push(CommandNode { pos, args });
        }
    }
    work
}

fn meter_expression(expression: &mut Expr) -> usize {
    STEP + match expression {
        Expr::Pipe(_, pipe) => meter_pipe(pipe),
        Expr::Chain(_, inner, fields) => meter_expression(inner) + names_len(fields),
        Expr::Field(_, fields) => names_len(fields),
        Expr::Variable(_, name, fields) => name.len() + names_len(fields),
        Expr::Dot(_)
        | Expr::Identifier(..)
        | Expr::String(..)
        | Expr::Number(..)
        | Expr::Bool(..)
        | Expr::Nil(_) => 0,
    }
}

fn names_len(names: &[SmolStr]) -> usize {
    names.iter().map(|name| name.len()).sum()
}

fn call(pos: Pos, function: &str, operand: Expr) -> PipeNode {
    let args = vec![Expr::Identifier(pos, function.into()), operand];
    PipeNode {
        pos,
        decl: Vec::new(),
        commands: vec![CommandNode { pos, args }],
        is_assign: false,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn data() -> Value {
        gotmpl::to_value(&BTreeMap::from([("A", ["x", "y"])])).unwrap()
    }

    #[track_caller]
    fn check(text: &str, expected: OverBudget) {
        match execute(text, FuncMap::new(), &data(), 1000) {
            Err(ExecutionError::OverBudget(found)) => assert_eq!(found, expected),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn paying_does_not_change_a_result() {
        for text in [
            "",
            " \n",
            r#"{{define "a"}}<{{.}}>{{end}}{{range .A}}{{template "a" .}}{{end}}"#,
            r#"{{block "b" .A}}{{index . 1}}{{end}}"#,
            r#"{{range $i, $e := .A}}{{if $i}},{{end}}{{$e | printf "%3s|%[1]q" | html}}{{end}}"#,
            r#"{{$a := 1}}{{$a = print $a nil 2.5}}{{$a}}{{(or "" .).A}}{{and 0 .None}}"#,
            r#"{{with 0}}a{{else with len .A}}{{printf "%03d %v" . $.A}}{{end}}"#,
            "{{range 9}}{{if eq . 1}}{{continue}}{{else if gt . 3}}{{break}}{{end}}{{.}}{{end}}",
        ] {
            let found = execute(text, FuncMap::new(), &data(), 1000).unwrap();
            assert_eq!(found, gotmpl::execute(text, &data()).unwrap(), "{text}");
        }
    }

    #[test]
    fn the_result_is_limited() {
        check("{{range 101}}0123456789{{end}}", OverBudget::Result(1000));
    }

    #[test]
    fn work_is_limited_even_without_a_result() {
        let values = |change: &str| {
            format!(r#"{{{{$a := "<<"}}}}{{{{range 12}}}}{{{{$a = {change}}}}}{{{{end}}}}"#)
        };
        for text in [
            "{{range 300}}{{end}}",
            "{{range 20}}{{range 20}}{{end}}{{end}}",
            r#"{{define "a"}}{{range 20}}{{end}}{{end}}{{range 20}}{{template "a"}}{{end}}"#,
            r#"{{$a := printf "%5000s" ""}}"#,
            r#"{{$a := printf "%*s" 9 ""}}"#,
            &values("print $a $a"),
            &values(r#"$a | printf "%[1]s%[1]s""#),
            &values("js $a | js"),
        ] {
            check(text, OverBudget::Work);
        }
    }

    #[test]
    fn a_function_pays_in_advance_for_what_it_can_repeat() {
        let join: ValueFunc = Arc::new(|_| panic!("it has run"));
        let text = format!(r#"{{{{join "{}"{}}}}}"#, "-".repeat(200), " 1".repeat(30));
        let functions = FuncMap::from([("join".to_owned(), join)]);
        let error = execute(&text, functions, &data(), 1000).unwrap_err();
        assert!(matches!(
            error,
            ExecutionError::OverBudget(OverBudget::Work)
        ));
    }

    #[test]
    fn the_text_is_limited_before_it_is_parsed() {
        let chain = |links| format!("{{{{if 1}}}}{}{{{{end}}}}", "{{- else if 1}}".repeat(links));
        assert!(execute(&chain(MAX_ELSE_IFS), FuncMap::new(), &data(), 1000).is_ok());
        check(&chain(MAX_ELSE_IFS + 1), OverBudget::Text);
        check(&" ".repeat(MAX_TEXT_BYTES + 1), OverBudget::Text);
    }
}
