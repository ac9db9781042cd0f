//! The keywords of JSON Schema that the generator needs.
//!
//! Source: draft-handrews-json-schema-validation-01.

use std::collections::BTreeMap;

use serde::Serialize;

/// A JSON Schema. The default allows any value.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct JsonSchema {
    #[serde(rename = "$schema", skip_serializing_if = "Option::is_none")]
    pub(super) draft: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) title: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) description: Option<String>,
    #[serde(rename = "type", skip_serializing_if = "Vec::is_empty")]
    pub(super) types: Vec<Type>,
    #[serde(rename = "enum", skip_serializing_if = "Vec::is_empty")]
    pub(super) values: Vec<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) pattern: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) minimum: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) maximum: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) items: Option<Box<JsonSchema>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) properties: BTreeMap<&'static str, JsonSchema>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) pattern_properties: BTreeMap<&'static str, JsonSchema>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) additional_properties: Option<Others>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) any_of: Vec<JsonSchema>,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Type {
    Array,
    Boolean,
    Integer,
    Null,
    Number,
    Object,
    String,
}

/// The rule for the keys of a mapping that `properties` does not list.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(super) enum Others {
    Allowed(bool),
    Like(Box<JsonSchema>),
}

impl JsonSchema {
    /// Allows these types and null, because a key without a value counts as absent.
    pub(super) fn of(types: impl IntoIterator<Item = Type>) -> Self {
        Self {
            types: types.into_iter().chain([Type::Null]).collect(),
            ..Self::default()
        }
    }

    /// Allows any text, including text that YAML reads as another type.
    pub(super) fn scalar() -> Self {
        Self::of([Type::String, Type::Number, Type::Boolean])
    }

    pub(super) fn list(item: Self) -> Self {
        Self {
            items: Some(Box::new(item)),
            ..Self::of([Type::Array])
        }
    }

    pub(super) fn map(value: Self) -> Self {
        Self {
            additional_properties: Some(Others::Like(Box::new(value))),
            ..Self::of([Type::Object])
        }
    }

    pub(super) fn any_of(choices: [Self; 2]) -> Self {
        Self {
            any_of: choices.into(),
            ..Self::default()
        }
    }
}
