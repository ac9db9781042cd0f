//! `--format` as in Docker: `table`, `json`, or a Go template, optionally rendered as a table.
//!
//! ```text
//! {{.Name}}\t{{.Status}}          a line for each row
//! table {{.Name}}\t{{.Status}}    a table with a header
//! {{json .Labels}}                Docker's own functions: json, join, split, lower, upper, title, pad, truncate
//! ```
//!
//! `gotmpl` executes the templates. As in Docker, a table's header is produced by executing the
//! template on the column titles.
//!
//! Source: docker/cli `templates/templates.go`, `cli/command/formatter`.

mod absent;
mod functions;
mod printing;

use std::str::FromStr;

use gotmpl::{FuncMap, TemplateError};
use serde_json::Value;
use wharfie_model::go_template::{self, Mistake};

use super::{Table, printable};

/// Why a value of `--format` cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    #[error("use table, json, or a template with fields such as {{{{.Name}}}}")]
    NoTemplate,
    #[error("use json, or a template with fields such as {{{{.Id}}}}")]
    NoTable,
    #[error("{0}")]
    Syntax(String),
    #[error("unknown field {field}: use one of {known}")]
    UnknownField { field: String, known: String },
    #[error("{0}")]
    Execution(TemplateError),
}

/// The format of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RowFormat {
    Table,
    Json,
    Lines(Template),
    TableOf(Template),
}

/// Fields whose columns have a custom title.
pub type Titles = [(&'static str, &'static str)];

/// The name of the template for `gotmpl`.
const NAME: &str = "--format";

/// The source of a template that is known to parse.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template(String);

impl FromStr for RowFormat {
    type Err = FormatError;

    fn from_str(text: &str) -> Result<Self, FormatError> {
        match text {
            "table" | "" => Ok(Self::Table),
            "json" => Ok(Self::Json),
            _ => match text.strip_prefix("table ") {
                Some(rest) => Template::parse(rest.trim_start()).map(Self::TableOf),
                None => Template::parse(text).map(Self::Lines),
            },
        }
    }
}

/// Parses `--format` of an `inspect` command, which has no table.
pub fn parse_inspect_format(text: &str) -> Result<RowFormat, FormatError> {
    match text.parse()? {
        RowFormat::Table | RowFormat::TableOf(_) => Err(FormatError::NoTable),
        format => Ok(format),
    }
}

impl Template {
    fn parse(text: &str) -> Result<Self, FormatError> {
        if !text.contains("{{") {
            return Err(FormatError::NoTemplate);
        }
        // The shell passes `\t` as two characters.
        let text = text.replace("\\t", "\t").replace("\\n", "\n");
        let template = Self(functions::replace_label_method(&text));
        match template.compile(functions::of_rows()) {
            Ok(_) => Ok(template),
            Err(mistake) => Err(FormatError::Syntax(mistake.message)),
        }
    }

    fn compile(&self, functions: FuncMap) -> Result<gotmpl::Template, Mistake> {
        let template = go_template::parse(NAME, &self.0, functions)?;
        let Some(mut tree) = template.lookup(NAME).cloned() else {
            return Ok(template);
        };
        printing::call_function(&mut tree);
        Ok(template.add_parse_tree(NAME, tree))
    }

    fn render(&self, functions: FuncMap, data: &Value) -> Result<String, TemplateError> {
        let template = self.compile(functions);
        let template = template.map_err(|mistake| TemplateError::Exec(mistake.message))?;
        if template.lookup(NAME).is_none() {
            // The template contains only comments.
            return Ok(String::new());
        }
        template.execute_template_to_string(NAME, &gotmpl::to_value(data)?)
    }

    /// Renders a row. An unknown field is an error, as in Docker.
    ///
    /// # Errors
    ///
    /// Returns [`FormatError`] if the template fails for this row.
    pub fn line(&self, row: &Value) -> Result<String, FormatError> {
        let mut data = row.clone();
        loop {
            match self.render(functions::of_rows(), &data) {
                Err(TemplateError::MissingKey { key }) => {
                    if !absent::add(&mut data, &key) {
                        return Err(self.unknown_field(row, &key));
                    }
                }
                rendered => return rendered.map_err(FormatError::Execution),
            }
        }
    }

    /// Returns the error for a misspelled field, listing the fields that its object has.
    fn unknown_field(&self, row: &Value, field: &str) -> FormatError {
        let is_in_path = |letter: char| letter.is_alphanumeric() || "_.$".contains(letter);
        let mut paths = self.0.split(|letter| !is_in_path(letter));
        // `{{$.Config.Nope}}` also starts at the row, whereas `{{$c.Nope}}` may start anywhere.
        let parent = paths.find_map(|path| {
            let path = path.strip_prefix('$').unwrap_or(path).strip_prefix('.')?;
            let (before, _) = path.split_once(&format!(".{field}"))?;
            let mut names = before.split('.');
            let object = names.try_fold(row, |object, name| object.get(name))?;
            let lacks_it = object.get(field).is_none();
            lacks_it.then(|| (format!(" of {before}"), object))
        });
        let (place, object) = parent.unwrap_or((String::new(), row));
        let fields = object.as_object().into_iter().flat_map(|row| row.keys());
        let known: Vec<_> = fields.map(String::as_str).collect();
        let known = known.join(", ");
        FormatError::UnknownField {
            field: format!("{field}{place}"),
            known,
        }
    }

    /// Returns the header, such as `NAME\tSTATUS` for `{{.Name}}\t{{.Status}}`. A template that
    /// destructures lists has none.
    fn header(&self, titles: &Titles) -> String {
        let title = |field: &str| {
            let known = titles.iter().find(|(name, _)| *name == field);
            known.map_or_else(|| spaced_uppercase(field), |(_, title)| (*title).to_owned())
        };
        let titles = self
            .names()
            .map(|name| (name.to_owned(), title(name).into()));
        let titles = Value::Object(titles.collect());
        self.render(functions::of_header(), &titles)
            .unwrap_or_default()
    }

    /// Returns the names that follow a dot. These include all fields, and possibly other names.
    fn names(&self) -> impl Iterator<Item = &str> {
        let parts = self.0.split('.').skip(1);
        parts.filter_map(|part| {
            let is_in_name = |letter: char| letter.is_alphanumeric() || letter == '_';
            part.split(|letter| !is_in_name(letter)).next()
        })
    }

    fn has_field(&self, name: &str) -> bool {
        self.names().any(|field| field == name)
    }
}

/// Converts a field name to a title: `RunningFor` becomes `RUNNING FOR`, and `ID` stays `ID`.
fn spaced_uppercase(name: &str) -> String {
    let mut text = String::new();
    let mut before = None;
    for letter in name.chars() {
        if letter.is_uppercase() && before.is_some_and(char::is_lowercase) {
            text.push(' ');
        }
        text.extend(letter.to_uppercase());
        before = Some(letter);
    }
    text
}

impl RowFormat {
    /// Returns whether a template prints the field.
    pub fn has_field(&self, name: &str) -> bool {
        match self {
            Self::Lines(template) | Self::TableOf(template) => template.has_field(name),
            Self::Table | Self::Json => false,
        }
    }

    /// Renders the rows; `table` renders the default table.
    ///
    /// # Errors
    ///
    /// Fails if a template has a field that the rows do not have.
    pub fn text(
        &self,
        rows: impl FnOnce() -> Vec<Value>,
        table: impl FnOnce() -> String,
    ) -> Result<String, FormatError> {
        self.titled_text(&[], rows, table)
    }

    /// Renders the rows; the default table has these fields.
    pub fn list(
        &self,
        titles: &Titles,
        fields: &[&str],
        rows: Vec<Value>,
    ) -> Result<String, FormatError> {
        let format = if *self == Self::Table {
            let actions = fields.iter().map(|field| format!("{{{{.{field}}}}}"));
            let actions: Vec<String> = actions.collect();
            &Self::TableOf(Template(actions.join("\t")))
        } else {
            self
        };
        format.titled_text(titles, || rows, String::new)
    }

    /// Like [`Self::text`], with one JSON array instead of a line for each row.
    pub fn array_text(
        &self,
        titles: &Titles,
        rows: impl FnOnce() -> Vec<Value>,
        table: impl FnOnce() -> String,
    ) -> Result<String, FormatError> {
        match self {
            Self::Json => Ok(format!("{}\n", Value::Array(rows()))),
            Self::Table | Self::Lines(_) | Self::TableOf(_) => {
                self.titled_text(titles, rows, table)
            }
        }
    }

    /// Like [`Self::text`], with titles for the fields whose columns Docker names differently.
    pub fn titled_text(
        &self,
        titles: &Titles,
        rows: impl FnOnce() -> Vec<Value>,
        table: impl FnOnce() -> String,
    ) -> Result<String, FormatError> {
        match self {
            Self::Table => Ok(table()),
            Self::Json => Ok(rows().iter().map(|row| format!("{row}\n")).collect()),
            Self::Lines(template) => lines(template, &rows()),
            Self::TableOf(template) => self::table(template, titles, &rows()),
        }
    }
}

fn lines(template: &Template, rows: &[Value]) -> Result<String, FormatError> {
    let lines: Result<Vec<_>, _> = rows.iter().map(|row| template.line(row)).collect();
    Ok(lines?.iter().map(|line| format!("{line}\n")).collect())
}

/// Renders a table whose columns are separated by tabs in the template.
fn table(template: &Template, titles: &Titles, rows: &[Value]) -> Result<String, FormatError> {
    let header = template.header(titles);
    let header: Vec<&str> = header.split('\t').collect();
    let mut table = Table::new(10, &header);
    for row in rows {
        // The line breaks and colors of the template itself are kept.
        let line = template.line(&printable_row(row))?;
        (table.rows).push(line.split('\t').map(str::to_owned).collect());
    }
    Ok(table.render())
}

fn printable_row(value: &Value) -> Value {
    match value {
        Value::String(text) => printable::line(text).into(),
        Value::Array(items) => items.iter().map(printable_row).collect(),
        Value::Object(fields) => (fields.iter())
            .map(|(name, field)| (printable::line(name), printable_row(field)))
            .collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) => value.clone(),
    }
}

#[cfg(test)]
mod tests;
