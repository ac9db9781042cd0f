//! Checks a tree against its schema: reports what does not match, and converts short syntax, sizes,
//! durations and paths into the canonical form that all later steps expect.
//!
//! The tables are in [`schema`](super::schema). An invalid value is reported and becomes null, so that the
//! rest can still be checked.

mod extension;
mod hint;

use std::collections::BTreeMap;

use wharfie_syntax::diagnostic::Span;
use wharfie_syntax::suggest::nearest;
use wharfie_syntax::value;

use super::checker::{Checker, PathSegment};
use super::document::{Entry, Map, Node, Tag, Text, Value};
use super::lint::{Allowances, Rule};
use super::merge::deduplicate;
use super::schema::{Attribute, ListMerge, MissingValue, Schema, ShortSyntax, Support};
use crate::diagnostic::Owner;

impl Checker<'_> {
    pub(super) fn check(&mut self, schema: &Schema, node: Node) -> Node {
        if node.is_null() || node.tag == Tag::Reset {
            return Node {
                value: Value::Null,
                ..node
            };
        }
        // The value is not known yet, so leave the string unchanged.
        if let Some(text) = node.as_str().filter(|text| self.is_template(text)) {
            self.problems.repeat_unresolved(text);
            return node;
        }
        let Node { span, tag, .. } = node;
        let checked = match schema {
            Schema::Any => node,
            Schema::Text => self.scalar(node, "a string", |text| Some(Value::Text(text.clone()))),
            Schema::Bool => self.scalar(node, "true or false", |text| {
                value::parse_bool(text).map(Value::Bool)
            }),
            Schema::Int { min } => self.int(node, *min),
            Schema::Float => self.scalar(node, "a number", |text| {
                let number = text.parse::<f64>().ok()?;
                (number.is_finite() && number >= 0.0).then_some(Value::Float(number))
            }),
            Schema::Size => self.parsed(node, |text| {
                value::parse_size(text).map(|size| size.to_string())
            }),
            Schema::Duration => self.parsed(node, |text| {
                value::parse_duration(text).map(value::format_duration)
            }),
            Schema::Mode => self.mode(node),
            Schema::Path => self.path_text(node),
            Schema::OneOf {
                values,
                unsupported,
            } => self.one_of(node, values, |value| unsupported.contains(&value)),
            Schema::Driver(names) => self.one_of(node, names, |name| !names.contains(&name)),
            Schema::List { item, merge } => self.list(node, item, *merge),
            Schema::Map(item) => self.map(node, item),
            Schema::KeyValues(missing) => self.key_values(node, *missing),
            Schema::Object(attributes) => self.object(node, attributes),
            Schema::ShortSyntax(ShortSyntax { expand, long }) => {
                let node = expand(self, node);
                self.check(long, node)
            }
            Schema::Either(scalar, mapping) => {
                let schema = if node.as_map().is_some() {
                    mapping
                } else {
                    scalar
                };
                self.check(schema, node)
            }
            Schema::CustomMerge(_, inner) => self.check(inner, node),
        };
        Node {
            span,
            tag,
            ..checked
        }
    }

    fn int(&mut self, node: Node, min: Option<i64>) -> Node {
        let expected = match min {
            Some(0) => "a non-negative integer",
            Some(1) => "a positive integer",
            _ => "an integer",
        };
        self.scalar(node, expected, |text| {
            let number = value::parse_int(text)?;
            min.is_none_or(|min| number >= min)
                .then_some(Value::Int(number))
        })
    }

    fn scalar(
        &mut self,
        node: Node,
        expected: &str,
        convert: impl Fn(&Text) -> Option<Value>,
    ) -> Node {
        let text = match &node.value {
            Value::Plain(text) | Value::Text(text) => text,
            Value::Bool(_) | Value::Int(_) | Value::Float(_) => return node,
            _ => {
                let actual = node.kind();
                return self.type_error(node.span, expected, actual);
            }
        };
        match convert(text) {
            Some(value) => Node { value, ..node },
            None => {
                let actual = format!("`{text}`");
                self.type_error(node.span, expected, &actual)
            }
        }
    }

    fn parsed(
        &mut self,
        node: Node,
        convert: impl Fn(&str) -> Result<String, value::ValueError>,
    ) -> Node {
        let Some(text) = node.as_str() else {
            let actual = node.kind();
            return self.type_error(node.span, "a string", actual);
        };
        match convert(text) {
            Ok(text) => Node {
                value: Value::Text(text.into()),
                ..node
            },
            Err(error) => {
                let title = format!("{}: {error}", self.describe());
                self.problems.error(node.span, title).set_help(error.hint());
                Node::new(Value::Null, node.span)
            }
        }
    }

    /// Checks a file mode. A quoted number is octal; an unquoted one is the integer that YAML reads, as in
    /// Docker Compose.
    fn mode(&mut self, node: Node) -> Node {
        let number = match &node.value {
            Value::Plain(text) => value::parse_int(text),
            _ => None,
        };
        let Some(mode) = number.filter(|mode| (0..=0o7777).contains(mode)) else {
            return self.parsed(node, |text| {
                value::parse_mode(text).map(|mode| format!("{mode:04o}"))
            });
        };
        // `444` without a leading zero is decimal: probably a mistake.
        let is_decimal = |text: &str| text.len() == 3 && !text.starts_with('0');
        if node.as_str().is_some_and(is_decimal) {
            let title = format!(
                "{} is a decimal number, which means the permissions {mode:04o}",
                self.describe()
            );
            let help = format!("write `0{mode}` for octal permissions");
            self.problems
                .warn(Rule::DecimalMode, node.span, title)
                .set_help(help);
        }
        Node {
            value: Value::Text(format!("{mode:04o}").into()),
            ..node
        }
    }

    fn path_text(&mut self, node: Node) -> Node {
        let Some(text) = node.as_str() else {
            let actual = node.kind();
            return self.type_error(node.span, "a path", actual);
        };
        let text = self.absolute(text);
        Node {
            value: Value::Text(text.into()),
            ..node
        }
    }

    /// Checks that the value is one of `values`. Values for which `is_unsupported` is true are valid, but
    /// cannot be run.
    fn one_of(
        &mut self,
        node: Node,
        values: &[&str],
        is_unsupported: impl Fn(&str) -> bool,
    ) -> Node {
        let (Value::Plain(text) | Value::Text(text)) = &node.value else {
            let actual = node.kind();
            return self.type_error(node.span, "a string", actual);
        };
        if text.is_empty() {
            return Node::new(Value::Null, node.span);
        }
        let help = || {
            let names: Vec<_> = values.iter().map(|value| format!("`{value}`")).collect();
            match names.as_slice() {
                [only] => format!("write {only}"),
                _ => format!("use one of {}", names.join(", ")),
            }
        };
        if is_unsupported(text.as_str()) {
            let title = format!("`{text}` as {} is not supported yet", self.describe());
            self.problems.unsupported(node.span, title).set_help(help());
        } else if !values.contains(&text.as_str()) {
            let title = format!("{} cannot be `{text}`", self.describe());
            let containing = values
                .iter()
                .copied()
                .find(|value| value.contains(text.as_str()));
            let similar = nearest(text, values.iter().copied()).or(containing);
            let diagnostic = self.problems.error(node.span, title);
            match similar {
                Some(similar) => diagnostic.suggest(similar),
                None => diagnostic.set_help(help()),
            };
            return Node::new(Value::Null, node.span);
        }
        Node {
            value: Value::Text(text.clone()),
            ..node
        }
    }

    fn list(&mut self, node: Node, schema: &Schema, merge: ListMerge) -> Node {
        let Value::Seq(items) = node.value else {
            let actual = node.kind();
            let help = node.as_str().map(|text| {
                if text.contains([' ', ':', ',', '#']) {
                    format!("write a list: `[\"{text}\"]`")
                } else {
                    format!("write a list: `[{text}]`")
                }
            });
            return self.type_error_with(node.span, "a list", actual, help);
        };
        let mut checked = Vec::new();
        for (index, item) in items.into_iter().enumerate() {
            if item.is_null() && item.tag == Tag::None {
                let title = format!("{} has an empty item", self.describe());
                self.problems.error(item.span, title);
                continue;
            }
            self.path.push(PathSegment::Index(index));
            checked.push(self.check(schema, item));
            self.path.pop();
        }
        checked.retain(|item| !item.is_null());
        if let ListMerge::UniqueBy(key) = merge {
            self.warn_about_duplicates(&checked, key);
        }
        Node {
            value: Value::Seq(deduplicate(checked, merge)),
            ..node
        }
    }

    /// Warns about items with the same key: the last one wins, as in Docker Compose.
    fn warn_about_duplicates(&mut self, items: &[Node], key: fn(&Node) -> Option<String>) {
        if items.len() < 2 {
            return;
        }
        let mut spans: BTreeMap<String, Span> = BTreeMap::new();
        for item in items {
            let Some(name) = key(item) else { continue };
            let Some(earlier) = spans.insert(name.clone(), item.span) else {
                continue;
            };
            if earlier != item.span {
                let title = format!(
                    "{}: only the last item for {name} has an effect",
                    self.describe()
                );
                self.problems.warn(Rule::RepeatedItem, earlier, title);
                self.problems.relate(item.span, "overridden here");
            }
        }
    }

    fn warn_about_duplicate(&mut self, map: &Map, key: &str, later: Span) {
        let Some(earlier) = map.get(key) else { return };
        let title = format!("{}: only the last `{key}` has an effect", self.describe());
        self.problems.warn(Rule::RepeatedItem, earlier.key, title);
        self.problems.relate(later, "overridden here");
    }

    fn map(&mut self, node: Node, schema: &Schema) -> Node {
        let Value::Map(mut map) = node.value else {
            let actual = node.kind();
            let name = node.items().first().and_then(Node::as_str);
            let help =
                name.map(|name| format!("write names as keys: `{name}:` instead of `- {name}`"));
            return self.type_error_with(node.span, "a mapping", actual, help);
        };
        self.values(&mut map, schema);
        Node {
            value: Value::Map(map),
            ..node
        }
    }

    fn values(&mut self, map: &mut Map, schema: &Schema) {
        for (key, entry) in map {
            self.entry(key, entry, schema);
        }
    }

    fn entry(&mut self, key: &Text, entry: &mut Entry, schema: &Schema) {
        self.path.push(PathSegment::Key(key.clone()));
        let owner = match self.path.as_slice() {
            [PathSegment::Key(section), PathSegment::Key(name)] => Owner::new(section, name),
            _ => None,
        };
        let has_owner = owner.is_some();
        if has_owner {
            self.problems.set_owner(owner);
        }
        let empty = Node::new(Value::Null, entry.node.span);
        let node = std::mem::replace(&mut entry.node, empty);
        entry.node = self.check(schema, node);
        if has_owner {
            self.problems.set_owner(None);
        }
        self.path.pop();
    }

    /// Converts a mapping or a list of `KEY=VALUE` into a mapping of strings.
    fn key_values(&mut self, node: Node, missing: MissingValue) -> Node {
        let map = match node.value {
            Value::Map(mut map) => {
                for entry in map.values_mut() {
                    entry.node.lowercase_bool();
                }
                self.values(&mut map, &Schema::Text);
                for entry in map.values_mut() {
                    missing.fill(&mut entry.node);
                }
                map
            }
            Value::Seq(items) => {
                let mut map = Box::new(Map::default());
                for item in items {
                    let Some(text) = item.as_str() else {
                        let actual = item.kind();
                        let pair = item.entries().next();
                        let help = pair.map(|(key, entry)| {
                            let value = entry.node.as_str().unwrap_or_default();
                            format!("write `- {key}={value}`, or `{key}: {value}` without the `-`")
                        });
                        self.type_error_with(item.span, "a list of `KEY=VALUE`", actual, help);
                        continue;
                    };
                    let (key, value) = match text.split_once('=') {
                        Some((key, value)) => (Text::from(key), Value::Text(value.into())),
                        None => (Text::from(text), Value::Null),
                    };
                    if key.is_empty() {
                        self.problems
                            .error(item.span, format!("`{text}` has no name before `=`"));
                        continue;
                    }
                    let mut node = Node { value, ..item };
                    missing.fill(&mut node);
                    self.warn_about_duplicate(&map, &key, node.span);
                    map.insert(
                        key,
                        Entry {
                            key: node.span,
                            node,
                        },
                    );
                }
                map
            }
            _ => {
                let actual = node.kind();
                let help = node
                    .as_str()
                    .map(|text| format!("write a list: `[{text}]`"));
                let expected = "a mapping or a list of `KEY=VALUE`";
                return self.type_error_with(node.span, expected, actual, help);
            }
        };
        Node {
            value: Value::Map(map),
            ..node
        }
    }

    fn object(&mut self, node: Node, attributes: &[Attribute]) -> Node {
        let Value::Map(mut map) = node.value else {
            let actual = node.kind();
            let help = self.help_for_scalar(&node);
            return self.type_error_with(node.span, "a mapping", actual, help);
        };
        map.retain(|key, entry| {
            if key == Allowances::KEY {
                self.check_extension(&entry.node);
            }
            if key.starts_with("x-") {
                self.check_extension_name(key, entry);
                return true;
            }
            let Some(attribute) = attributes.iter().find(|attribute| attribute.name == key) else {
                self.report_unknown_key(key, entry, attributes);
                return false;
            };
            self.report_support(attribute, entry);
            self.entry(key, entry, attribute.schema);
            true
        });
        Node {
            value: Value::Map(map),
            ..node
        }
    }

    /// Reports an attribute that has no effect or cannot be run.
    fn report_support(&mut self, attribute: &Attribute, entry: &Entry) {
        let key = attribute.name;
        match attribute.support {
            Support::Full => {}
            Support::Unsupported(_) | Support::Ignored(..) if entry.node.is_null() => {}
            Support::Unsupported(help) => {
                let title = format!("`{key}` is not supported yet{}", self.location());
                let diagnostic = self.problems.unsupported(entry.key, title);
                if !help.is_empty() {
                    diagnostic.set_help(help);
                }
            }
            Support::Ignored(rule, reason) => {
                let title = format!("`{key}` has no effect{}: {reason}", self.location());
                self.problems.warn(rule, entry.key, title);
            }
        }
    }

    fn report_unknown_key(&mut self, key: &str, entry: &Entry, attributes: &[Attribute]) {
        let title = format!("unknown key `{key}`{}", self.location());
        let setting = self.help_for_setting(key);
        let names = attributes.iter().map(|attribute| attribute.name);
        let similar = nearest(key, names).filter(|_| setting.is_none());
        let help = setting.or_else(|| self.help_for_unknown_key(key, attributes));
        let diagnostic = self.problems.error(entry.key, title);
        diagnostic.set_code("unknown-key");
        if let Some(similar) = similar {
            diagnostic.suggest(similar);
        } else if let Some(help) = help {
            diagnostic.set_help(help);
        } else if self.path.is_empty() && entry.node.as_map().is_some() {
            diagnostic.set_help("services belong under `services:`; custom keys begin with `x-`");
        }
    }
}
