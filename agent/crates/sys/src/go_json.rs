//! JSON as Go's `encoding/json` reads it, which is what Docker's clients rely on.
//!
//! A key selects a struct field regardless of case. If several keys select the same field, objects are merged, and
//! otherwise the last value takes precedence. Keys of maps, such as labels, keep their case.
//!
//! Only the target type can tell a struct from a map, so a [`Document`] is a deserializer: whenever the type asks for a
//! struct, the document renames the object's keys to that struct's field names.
//!
//! Ignoring a key such as `ReadOnlyRootfs` would weaken a container. `serde-aux` does not fit: it needs an
//! attribute on every nested struct, and does not support renamed fields.
//!
//! Source: Go's documentation of `json.Unmarshal`; responses of dockerd 20.10.24 (Go 1.19).

use std::fmt;

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{
    DeserializeOwned, Error as _, Expected, IntoDeserializer, MapAccess, SeqAccess, Visitor,
};
use serde::{Deserialize, Deserializer, forward_to_deserialize_any};
use serde_json::{Error, Value};

/// A JSON value that, unlike [`Value`], keeps the order of its keys and their duplicates.
#[derive(Clone, Debug)]
pub struct Document(Node);

#[derive(Clone, Debug)]
enum Node {
    Scalar(Value),
    Array(Vec<Node>),
    Object(Vec<Member>),
}

type Member = (String, Node);

/// Deserializes JSON text. Members and items that are `null` count as absent.
///
/// # Errors
///
/// Fails if the text is not JSON, and in the same cases as [`Document::match_fields`].
pub fn from_slice<T: DeserializeOwned>(json: &[u8]) -> Result<T, Error> {
    let Document(mut root) = serde_json::from_slice(json)?;
    T::deserialize(&mut root)
}

impl Document {
    /// Renames the keys that select a field of `T`, at any depth, to that field's name. Other keys stay unchanged.
    ///
    /// # Errors
    ///
    /// Fails if the document is not a valid `T`. Also fails if `T` uses `#[serde(flatten)]`, which hides its field names:
    /// match each part of such a type separately.
    pub fn match_fields<T: DeserializeOwned>(&mut self) -> Result<(), Error> {
        T::deserialize(&mut self.0).map(drop)
    }

    /// Like [`Self::match_fields`], for a struct whose only field is `name`, of type `T`.
    ///
    /// # Errors
    ///
    /// Same as [`Self::match_fields`].
    pub fn match_field<T: DeserializeOwned>(&mut self, name: &str) -> Result<(), Error> {
        let Node::Object(members) = &mut self.0 else {
            return Err(Error::custom("expected an object"));
        };
        rename(members, &[name]);
        match members.iter_mut().find(|(key, _)| key == name) {
            Some((_, value)) => Option::<T>::deserialize(value).map(drop),
            None => Ok(()),
        }
    }
}

impl Default for Document {
    /// Returns `{}`.
    fn default() -> Self {
        Self(Node::Object(Vec::new()))
    }
}

impl From<Document> for Value {
    fn from(document: Document) -> Self {
        document.0.into_value()
    }
}

impl Node {
    fn is_null(&self) -> bool {
        matches!(self, Self::Scalar(Value::Null))
    }

    /// Applies a later value for the same field.
    fn merge(&mut self, later: Self) {
        match (self, later) {
            (Self::Object(members), Self::Object(more)) => members.extend(more),
            (Self::Scalar(_), Self::Scalar(Value::Null)) => {}
            (earlier, later) => *earlier = later,
        }
    }

    fn into_value(self) -> Value {
        match self {
            Self::Scalar(value) => value,
            Self::Array(items) => items.into_iter().map(Self::into_value).collect(),
            Self::Object(members) => (members.into_iter())
                .map(|(key, value)| (key, value.into_value()))
                .collect(),
        }
    }
}

/// Leaves at most one member for each of `fields`, under the field's own name.
fn rename(members: &mut Vec<Member>, fields: &[&str]) {
    let mut known: Vec<Member> = Vec::new();
    for (key, value) in std::mem::take(members) {
        let Some(field) = fields.iter().find(|field| selects(&key, field)) else {
            members.push((key, value));
            continue;
        };
        match known.iter_mut().find(|(name, _)| name == field) {
            Some((_, earlier)) => earlier.merge(value),
            None => known.push(((*field).to_owned(), value)),
        }
    }
    members.append(&mut known);
}

/// Compares a key with an ASCII field name. Go uses Unicode case folding, which maps two more letters to ASCII.
fn selects(key: &str, field: &str) -> bool {
    let fold = |letter: char| match letter {
        '\u{17f}' => 's',
        '\u{212a}' => 'k',
        other => other.to_ascii_lowercase(),
    };
    key.chars().map(fold).eq(field.chars().map(fold))
}

impl<'de> Deserializer<'de> for &mut Node {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self {
            Node::Scalar(value) => value.clone().deserialize_any(visitor),
            Node::Array(items) => {
                let items = items.iter_mut().filter(|item| !item.is_null());
                SeqDeserializer::new(items).deserialize_any(visitor)
            }
            Node::Object(members) => {
                let members = members.iter_mut().filter(|(_, value)| !value.is_null());
                let members = members.map(|(key, value)| (key.as_str(), value));
                MapDeserializer::new(members).deserialize_any(visitor)
            }
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if let Node::Object(members) = self {
            rename(members, fields);
        }
        self.deserialize_any(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        // A struct with a flattened field asks for a map, and would silently ignore keys in another case.
        let expected = (&visitor as &dyn Expected).to_string();
        if expected.starts_with("struct ") {
            return Err(Error::custom(format!("{expected} has a flattened field")));
        }
        self.deserialize_any(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.is_null() {
            visitor.visit_none()
        } else {
            visitor.visit_some(self)
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        // In Go, an enum is a string value, and values keep their case.
        let value = self.clone().into_value();
        value.deserialize_enum(name, variants, visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf
        unit unit_struct seq tuple tuple_struct identifier ignored_any
    }
}

impl IntoDeserializer<'_, Error> for &mut Node {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserialize<'de> for Document {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor).map(Self)
    }
}

struct NodeVisitor;

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Node;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Node, E> {
        Ok(Node::Scalar(Value::Null))
    }

    fn visit_bool<E>(self, value: bool) -> Result<Node, E> {
        Ok(Node::Scalar(value.into()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Node, E> {
        Ok(Node::Scalar(value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Node, E> {
        Ok(Node::Scalar(value.into()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Node, E> {
        Ok(Node::Scalar(value.into()))
    }

    fn visit_str<E>(self, value: &str) -> Result<Node, E> {
        Ok(Node::Scalar(value.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Node, A::Error> {
        let mut items = Vec::new();
        while let Some(Document(item)) = access.next_element()? {
            items.push(item);
        }
        Ok(Node::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Node, A::Error> {
        let mut members = Vec::new();
        while let Some((key, Document(value))) = access.next_entry()? {
            members.push((key, value));
        }
        Ok(Node::Object(members))
    }
}

#[cfg(test)]
mod tests;
