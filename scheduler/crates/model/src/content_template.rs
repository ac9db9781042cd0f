//! Swarm's templates: Go templates with the data of one container.
//!
//! ```text
//! listen {{.Task.Slot}};          listen 2;
//! {{env "LEVEL"}}                 a variable of the container
//! {{secret "db_password"}}        the content of another secret that the service is granted, by its target
//! ```
//!
//! | where | functions | an invalid template |
//! |---|---|---|
//! | secrets and configs with `template_driver` | all | prevents the container from starting |
//! | host name, environment and mounts | all but `env`, `secret` and `config` | is left unchanged: programs have their own templates |
//!
//! Managers expand templates, so each has a [budget](crate::template_budget) in proportion to its length and to the data
//! that it can read. The cost of a stack is therefore known before anything is expanded.
//!
//! Source: swarmkit `template/context.go` and `template/expand.go`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use gotmpl::{FuncMap, TemplateError, Value, ValueFunc};
use serde::Serialize;
use thiserror::Error;

use crate::go_template;
use crate::template_budget::{self, ExecutionError, OverBudget};

/// The only value of `template_driver`.
pub const DRIVER: &str = "golang";

/// What even the shortest template may expand to, in a definition and in a secret or config.
const MIN_STRING_BUDGET: usize = 2 << 10;
const MIN_FILE_BUDGET: usize = 32 << 10;
/// What each byte of a template may expand to.
const GROWTH: usize = 4;
/// What a label or a variable adds to the budget, apart from its text.
const ENTRY_BYTES: usize = 32;

/// The container data available to templates.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerData {
    pub service: ServiceData,
    /// Absent until the container has a node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeData>,
    pub task: TaskData,
}

#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceData {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub labels: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeData {
    #[serde(rename = "ID")]
    pub id: String,
    pub hostname: String,
    pub platform: PlatformData,
}

#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PlatformData {
    pub architecture: String,
    #[serde(rename = "OS")]
    pub os: String,
}

#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct TaskData {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    /// The slot as a string, as in Swarm: `{{if eq .Task.Slot "1"}}`.
    pub slot: String,
}

impl ContainerData {
    /// Returns a placeholder container, used to find errors before a real one exists.
    pub fn sample(labels: BTreeMap<String, String>) -> Self {
        let text = || "1".to_owned();
        Self {
            service: ServiceData {
                id: text(),
                name: text(),
                labels,
            },
            node: Some(NodeData {
                id: text(),
                hostname: text(),
                platform: PlatformData {
                    architecture: text(),
                    os: text(),
                },
            }),
            task: TaskData {
                id: text(),
                name: text(),
                slot: text(),
            },
        }
    }
}

/// Everything that a secret or config can use.
#[derive(Debug, Default)]
pub struct TemplateInputs {
    pub container: ContainerData,
    pub environment: BTreeMap<String, String>,
    /// Contents by the names that the service gives them.
    pub secrets: BTreeMap<String, Arc<[u8]>>,
    pub configs: BTreeMap<String, Arc<[u8]>>,
}

/// A template that cannot be parsed or rendered.
#[derive(Debug, Error)]
pub enum ContentTemplateError {
    #[error("it is not valid UTF-8")]
    NotText,
    #[error(transparent)]
    Execution(#[from] ExecutionError),
}

impl ContentTemplateError {
    /// Returns the limit that the template exceeds, if that is the error.
    pub fn over_budget(&self) -> Option<OverBudget> {
        match self {
            Self::Execution(ExecutionError::OverBudget(limit)) => Some(*limit),
            Self::NotText | Self::Execution(_) => None,
        }
    }
}

impl TemplateInputs {
    /// Returns the size of everything that a template can read.
    pub fn bytes(&self) -> usize {
        // A file has several names, but only one full path.
        let files =
            (self.secrets.iter().chain(&self.configs)).filter(|(name, _)| name.starts_with('/'));
        let files = files.map(|(_, content)| content.len());
        bytes_of(&self.container.service.labels)
            + bytes_of(&self.environment)
            + files.sum::<usize>()
    }
}

/// Returns the size of labels or variables, as far as budgets are concerned.
pub fn bytes_of(entries: &BTreeMap<String, String>) -> usize {
    let sizes = entries
        .iter()
        .map(|(key, value)| ENTRY_BYTES + key.len() + value.len());
    sizes.sum()
}

/// Returns the most bytes that a string in a definition may expand to, given the size of its service's labels.
pub fn string_budget(text: &str, label_bytes: usize) -> usize {
    MIN_STRING_BUDGET + GROWTH * text.len() + label_bytes
}

/// Returns the most bytes that a secret or config may expand to, given the size of its inputs.
pub fn file_budget(content: &[u8], input_bytes: usize) -> usize {
    MIN_FILE_BUDGET + GROWTH * content.len() + input_bytes
}

/// Parses the template of a secret or config, and returns its first mistake.
///
/// # Errors
///
/// Returns [`ContentTemplateError`] with the place of the mistake, or the reason why the content is no template.
pub fn check(content: &[u8]) -> Result<(), ContentTemplateError> {
    template_budget::parse(text(content)?, file_functions(&TemplateInputs::default()))?;
    Ok(())
}

/// Renders a secret or config for one container.
///
/// # Errors
///
/// Returns [`ContentTemplateError`] if the template is wrong, or names a field or a file that the container does not have.
pub fn render(content: &[u8], inputs: &TemplateInputs) -> Result<Vec<u8>, ContentTemplateError> {
    let budget = file_budget(content, inputs.bytes());
    let rendered = execute(
        text(content)?,
        file_functions(inputs),
        &inputs.container,
        budget,
    );
    rendered.map(String::into_bytes)
}

/// Returns whether a string in a container's definition is a Swarm template: it refers to the
/// container's data, or has quoted braces, `{{"{{"}}`, which pass a template through to the
/// program.
pub fn is_template(text: &str) -> bool {
    let escapes = ["\"{{", "`{{"];
    text.contains("{{") && (names_container(text) || escapes.iter().any(|sign| text.contains(sign)))
}

fn names_container(text: &str) -> bool {
    let objects = [".Service", ".Node", ".Task"];
    objects.iter().any(|object| text.contains(object))
}

/// Expands a string in a container's definition. A string that is not a Swarm template is returned
/// unchanged.
///
/// # Errors
///
/// Returns the limit that the template exceeds.
pub fn try_fill<'a>(text: &'a str, container: &ContainerData) -> Result<Cow<'a, str>, OverBudget> {
    if !is_template(text) {
        return Ok(Cow::Borrowed(text));
    }
    match expand(text, container) {
        Ok(filled) => Ok(Cow::Owned(filled)),
        Err(error) => error.over_budget().map_or(Ok(Cow::Borrowed(text)), Err),
    }
}

/// Like [`try_fill`], but leaves a template that exceeds its budget unchanged. Its container is never started.
pub fn fill<'a>(text: &'a str, container: &ContainerData) -> Cow<'a, str> {
    try_fill(text, container).unwrap_or(Cow::Borrowed(text))
}

/// Expands a string with the data of a placeholder container.
///
/// # Errors
///
/// Returns the error in the template.
pub fn fill_sample(text: &str) -> Result<String, ContentTemplateError> {
    expand(text, &ContainerData::sample(BTreeMap::new()))
}

/// Returns whether the template can expand to this string for some container.
pub fn may_become(template: &str, text: &str) -> bool {
    let before = template.split("{{").next().unwrap_or_default();
    let after = template.rsplit("}}").next().unwrap_or_default();
    is_template(template)
        && text.len() >= before.len() + after.len()
        && text.starts_with(before)
        && text.ends_with(after)
}

/// Returns the error in a string that refers to the container's data, and is therefore meant to be
/// expanded.
pub fn mistake(text: &str) -> Option<String> {
    // Labels are not known here.
    let is_meant =
        text.contains("{{") && names_container(text) && !text.contains(".Service.Labels");
    let error = is_meant.then(|| fill_sample(text))?.err()?;
    // That one is not left unchanged: a manager refuses it.
    error.over_budget().is_none().then(|| error.to_string())
}

fn text(content: &[u8]) -> Result<&str, ContentTemplateError> {
    std::str::from_utf8(content).map_err(|_| ContentTemplateError::NotText)
}

fn expand(text: &str, container: &ContainerData) -> Result<String, ContentTemplateError> {
    let budget = string_budget(text, bytes_of(&container.service.labels));
    execute(text, functions(), container, budget)
}

fn execute(
    text: &str,
    functions: FuncMap,
    container: &ContainerData,
    budget: usize,
) -> Result<String, ContentTemplateError> {
    let data = gotmpl::to_value(container).map_err(ExecutionError::from)?;
    Ok(template_budget::execute(text, functions, &data, budget)?)
}

/// Returns the template functions: Swarm's `join`, whose first argument is the separator, and Go's
/// `index`.
fn functions() -> FuncMap {
    let join: ValueFunc = Arc::new(|args| {
        let texts: Vec<String> = args.iter().map(Value::to_string).collect();
        let (separator, parts) = texts.split_first().ok_or_else(|| {
            TemplateError::Exec("join needs a separator and the strings to join".to_owned())
        })?;
        Ok(Value::String(parts.join(separator).into()))
    });
    // A label that the service does not have is empty.
    let index: ValueFunc = Arc::new(|args| go_template::index(args, &Value::String("".into())));
    FuncMap::from([("join".to_owned(), join), ("index".to_owned(), index)])
}

fn file_functions(inputs: &TemplateInputs) -> FuncMap {
    let environment = inputs.environment.clone();
    let variable: ValueFunc = Arc::new(move |args| {
        let value = environment.get(&argument(args)?).cloned();
        Ok(Value::String(value.unwrap_or_default().into()))
    });
    let mut functions = functions();
    functions.extend([
        ("env".to_owned(), variable),
        ("secret".to_owned(), file("secret", &inputs.secrets)),
        ("config".to_owned(), file("config", &inputs.configs)),
    ]);
    functions
}

fn file(kind: &'static str, contents: &BTreeMap<String, Arc<[u8]>>) -> ValueFunc {
    let contents = contents.clone();
    Arc::new(move |args| {
        let name = argument(args)?;
        match contents.get(&name) {
            Some(content) => Ok(Value::String(String::from_utf8_lossy(content).into())),
            None => Err(TemplateError::Exec(format!(
                "the service has no access to {kind} `{name}`"
            ))),
        }
    })
}

fn argument(args: &[Value]) -> Result<String, TemplateError> {
    match args {
        [Value::String(name)] => Ok(name.to_string()),
        _ => Err(TemplateError::Exec("expected one quoted name".into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn container() -> ContainerData {
        ContainerData {
            service: ServiceData {
                name: "shop_web".to_owned(),
                labels: BTreeMap::from([("tier".to_owned(), "front".to_owned())]),
                ..ServiceData::default()
            },
            node: None,
            task: TaskData {
                slot: "2".to_owned(),
                ..TaskData::default()
            },
        }
    }

    #[track_caller]
    fn check_rendered(template: &str, expected: &str) {
        let inputs = TemplateInputs {
            container: container(),
            environment: BTreeMap::from([("LEVEL".to_owned(), "debug".to_owned())]),
            secrets: BTreeMap::from([("password".to_owned(), b"hidden".as_slice().into())]),
            configs: BTreeMap::new(),
        };
        let rendered = match render(template.as_bytes(), &inputs) {
            Ok(content) => String::from_utf8(content).unwrap(),
            Err(error) => format!("error: {error}"),
        };
        assert_eq!(rendered, expected);
    }

    #[test]
    fn renders_what_swarm_offers() {
        check_rendered("{{.Service.Name}}.{{.Task.Slot}}", "shop_web.2");
        check_rendered(r#"{{index .Service.Labels "tier"}}"#, "front");
        check_rendered(r#"{{index .Service.Labels "none"}}"#, "");
        check_rendered(r#"{{join "-" .Service.Name .Task.Slot}}"#, "shop_web-2");
        check_rendered(r#"{{env "LEVEL"}}{{env "NONE"}}"#, "debug");
        check_rendered(r#"{{secret "password"}}"#, "hidden");
        check_rendered(
            r#"{{if eq .Task.Slot "2"}}second{{else}}other{{end}}"#,
            "second",
        );
    }

    #[test]
    fn errors_include_a_reason() {
        check_rendered(
            r#"{{config "none"}}"#,
            "error: execution error: the service has no access to config `none`",
        );
        check_rendered("a\n{{if}}", "error: line 2: empty command");
        check_rendered("{{.Nothing}}", "error: map has no entry for key: Nothing");
    }

    #[test]
    fn templates_for_other_programs_are_left_unchanged() {
        let check = |text: &str, expected: &str| assert_eq!(fill(text, &container()), expected);
        check("web-{{.Task.Slot}}", "web-2");
        check(r#"{{if eq .Task.Slot "1"}}a{{else}}b{{end}}"#, "b");
        check(r#"{{printf "%s!" .Task.Slot}}"#, "2!");
        check(r#"{{"{{"}}.Level{{"}}"}}"#, "{{.Level}}");
        for text in [
            "{{ .Values.x }}",
            "{{ user.name | upper }}",
            r#"{{ "text" }} {{ 'x' }} {{ 1 }}"#,
            r#"{"level":"{{level}}"}"#,
            "{% if x %}{{ x }}{% endif %}",
            r#"{{env "HOME"}}"#,
            "{{.Task.Foo}}",
            "{{.Level}} {{.Task.Slot}} {{",
            "{{.Node.Hostname}}",
            "plain }} {",
        ] {
            check(text, text);
        }
    }

    #[test]
    fn reports_an_error_if_the_string_refers_to_the_container() {
        let check = |text: &str, expected: Option<&str>| {
            assert_eq!(mistake(text).as_deref(), expected, "{text}");
        };
        check("{{.Node.Platform.OS}}-{{.Task.Slot}}", None);
        check("{{ .Values.x }}", None);
        check("see .Task.Foo", None);
        check("{{.Task.Foo}}", Some("map has no entry for key: Foo"));
        check("{{.Task.Slot", Some("line 1: unclosed action"));
    }

    #[test]
    fn the_budget_grows_with_the_data_that_a_template_can_read() {
        let mut container = container();
        let labels = (0..500).map(|number| (format!("label-{number}"), "value".to_owned()));
        container.service.labels.extend(labels);
        let all = "{{range $key, $value := .Service.Labels}}{{$key}}={{$value}},{{end}}";
        assert!(try_fill(all, &container).unwrap().ends_with("tier=front,"));
        let repeated = "{{range 9}}{{$.Service.Labels}}{{end}}";
        assert!(try_fill(repeated, &container).is_err());
        // It is refused, and not merely warned about.
        let long = "{{range 5000}}x{{end}}{{.Task.Slot}}";
        assert!(fill_sample(long).unwrap_err().over_budget().is_some());
        assert_eq!(mistake(long), None);
    }
}
