//! The keys of a configuration file, as serde lists them. It does not list those inside an untagged enum.

use std::cell::Cell;
use std::iter::once;

use serde::de::value::{Error, MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, Error as _, IntoDeserializer, Visitor};

/// The names of a key's tables, followed by its own.
pub(crate) type Key = Vec<&'static str>;
type Names = &'static [&'static str];

/// Lists the keys and tables that `T` accepts, at every depth.
pub(crate) fn of<T: DeserializeOwned>() -> Vec<Key> {
    below::<T>(&[])
}

fn below<T: DeserializeOwned>(path: &[&'static str]) -> Vec<Key> {
    let fields = &Cell::default();
    drop(T::deserialize(Probe { path, fields }));
    let mut keys = Vec::new();
    for field in fields.get() {
        let key = [path, &[*field]].concat();
        // A table may contain tables of its own type.
        if !path.ends_with(&[*field]) {
            keys.extend(below::<T>(&key));
        }
        keys.push(key);
    }
    keys
}

/// Poses as a file with the one key `path`, notes the fields that are expected there, and fails.
struct Probe<'a> {
    path: &'a [&'static str],
    fields: &'a Cell<Names>,
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("a probe has no values"))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let Some((field, path)) = self.path.split_first() else {
            self.fields.set(fields);
            return self.deserialize_any(visitor);
        };
        visitor.visit_map(MapDeserializer::new(once((*field, Self { path, ..self }))))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(MapDeserializer::new(once(("name", self))))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(SeqDeserializer::new(once(self)))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct tuple
        tuple_struct enum identifier ignored_any
    }
}

impl IntoDeserializer<'_> for Probe<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}
