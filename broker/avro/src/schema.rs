//! A parsed schema: a table of types that refer to each other by number, so a type may contain itself.

mod canonical;
mod inline;
mod json;
mod parse;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use thiserror::Error;

pub use self::canonical::normalised;
pub use self::json::parse_json;
use crate::binary::Reader;
use crate::budget::Budget;
use crate::logical::{Extension, Logical};
use crate::{MAX_DEPTH, from_json, to_json};

/// The size limit of a schema's text, together with its references.
pub const MAX_SCHEMA_BYTES: usize = 4 << 20;

/// A schema as JSON, with the schemas that it refers to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SchemaText {
    /// The schema itself.
    pub text: String,
    /// The schemas that define the names it uses, each after its own references.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<String>,
}

/// The reason that a text is not an Avro schema.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct InvalidSchema(String);

/// A parsed schema.
#[derive(Debug, Clone)]
pub struct Schema {
    types: Vec<Type>,
    root: TypeId,
    extensions: BTreeMap<usize, Extension>,
    ambiguous_name: Option<String>,
}

/// The number of a type within its schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct TypeId(usize);

/// One type.
#[derive(Debug, Clone)]
pub struct Type {
    /// The encoding.
    pub kind: Kind,
    /// The meaning. As the specification requires, an unknown or invalid logical type counts as none.
    pub logical: Option<Logical>,
}

/// The types of the specification.
#[derive(Debug, Clone)]
#[expect(missing_docs, reason = "the specification defines each")]
pub enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Array(TypeId),
    Map(TypeId),
    Union(Vec<TypeId>),
    Record(Name, Vec<Field>),
    Enum(Name, Symbols),
    Fixed(Name, usize),
}

/// The name of a record, an enum or a fixed.
#[derive(Debug, Clone)]
pub struct Name {
    /// The name with its namespace.
    pub full: String,
    /// Earlier full names.
    pub aliases: Vec<String>,
}

/// A field of a record.
#[derive(Debug, Clone)]
pub struct Field {
    /// Its name.
    pub name: String,
    /// Earlier names.
    pub aliases: Vec<String>,
    /// Its type.
    pub type_id: TypeId,
    /// The value that a reader uses if the writer lacks the field.
    pub default: Option<Value>,
}

/// The symbols of an enum.
#[derive(Debug, Clone)]
pub struct Symbols {
    /// The symbols, in the order of their numbers.
    pub all: Vec<String>,
    /// The symbol that a reader uses for one that it does not know.
    pub default: Option<String>,
}

impl InvalidSchema {
    fn too_deep() -> Self {
        Self(format!(
            "the schema exceeds the limit for nesting: types go {MAX_DEPTH} deep"
        ))
    }
}

impl SchemaText {
    /// A schema without references.
    pub fn new(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            references: Vec::new(),
        }
    }

    /// The size of all texts.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.text.len() + self.references.iter().map(String::len).sum::<usize>()
    }

    /// Parses the schema as far as reading its bytes requires. Old registries hold schemas with invalid names and
    /// defaults, and their records must stay readable; [`Schema::validate`] checks the rest.
    ///
    /// # Errors
    /// Names the first mistake and its field.
    pub fn parse(&self) -> Result<Schema, InvalidSchema> {
        parse::parse(self)
    }
}

impl Schema {
    /// The outermost type.
    #[must_use]
    pub const fn root(&self) -> TypeId {
        self.root
    }

    /// Returns a name that the schema takes from its references, although two of them define it differently. Such a
    /// name stands for the definition that precedes its use most closely, which a writer need not have meant.
    #[must_use]
    pub fn ambiguous_name(&self) -> Option<&str> {
        self.ambiguous_name.as_deref()
    }

    /// Returns all types of this schema.
    #[doc(hidden)]
    pub fn types(&self) -> impl Iterator<Item = &Type> {
        self.types.iter()
    }

    /// Returns a type of this schema.
    #[must_use]
    #[inline]
    pub fn get(&self, id: TypeId) -> &Type {
        static NULL: Type = Type::plain(Kind::Null);
        self.types.get(id.0).unwrap_or(&NULL)
    }

    /// Adds a type that refers to this schema's others, for a schema that is derived from it.
    #[doc(hidden)]
    pub fn add_type(&mut self, added: Type) -> TypeId {
        self.types.push(added);
        TypeId(self.types.len() - 1)
    }

    /// Returns this schema with another of its types as the outermost.
    #[doc(hidden)]
    #[must_use]
    pub fn with_root(self, root: TypeId) -> Self {
        Self { root, ..self }
    }

    /// Returns the meaning of a type that has no valid logical type.
    #[must_use]
    pub fn extension(&self, id: TypeId) -> Option<&Extension> {
        self.extensions.get(&id.0)
    }

    /// Returns the branches of a union; any other type is its own only branch.
    #[must_use]
    pub fn branches<'a>(&'a self, id: &'a TypeId) -> &'a [TypeId] {
        match &self.get(*id).kind {
            Kind::Union(branches) => branches,
            _ => std::slice::from_ref(id),
        }
    }

    /// Returns the branches other than null.
    #[must_use]
    pub fn value_branches(&self, id: TypeId) -> Vec<TypeId> {
        let has_value = |branch: &TypeId| !matches!(self.get(*branch).kind, Kind::Null);
        let branches = self.branches(&id).iter().copied();
        branches.filter(has_value).collect()
    }

    /// Checks the rules that [`SchemaText::parse`] leaves out: the spelling of names, and the type of each default.
    ///
    /// # Errors
    /// Names the first mistake.
    pub fn validate(&self) -> Result<(), InvalidSchema> {
        self.validate_names()?;
        self.validate_defaults(&mut Budget::default())
    }

    /// Checks the spelling of names.
    ///
    /// # Errors
    /// Names the first mistake.
    pub fn validate_names(&self) -> Result<(), InvalidSchema> {
        for kind in self.types.iter().map(|found| &found.kind) {
            if let Some(name) = kind.name() {
                check_spelling(name.short())?;
            }
            kind.fields()
                .iter()
                .try_for_each(|field| check_spelling(&field.name))?;
            if let Kind::Enum(_, symbols) = kind {
                symbols
                    .all
                    .iter()
                    .try_for_each(|symbol| check_spelling(symbol))?;
            }
        }
        Ok(())
    }

    /// Checks the type of each default.
    ///
    /// # Errors
    /// Names the first mistake, or the limit.
    pub fn validate_defaults(&self, budget: &mut Budget) -> Result<(), InvalidSchema> {
        self.all_fields()
            .try_for_each(|field| self.encoded_default(field, budget).map(drop))
    }

    /// Like [`Self::validate`], but also checks each default against its logical type. Other implementations accept
    /// `"0.00"` for a decimal, and read the bytes of that text as the number.
    ///
    /// A default of null passes for every type, because many registered schemas have one where they mean none. It
    /// fails only in [`Self::default_of`], when a record needs it.
    ///
    /// # Errors
    /// Names the first mistake, or the limit.
    pub fn validate_as_reader(&self) -> Result<(), InvalidSchema> {
        self.validate_names()?;
        let mut budget = Budget::default();
        for field in self
            .all_fields()
            .filter(|field| field.default != Some(Value::Null))
        {
            if let Some(bytes) = self.encoded_default(field, &mut budget)? {
                let printed = to_json::print(
                    self,
                    field.type_id,
                    &mut Reader::new(&bytes),
                    &mut String::new(),
                );
                printed.map_err(|why| invalid_default(field, &why))?;
            }
        }
        Ok(())
    }

    /// Returns the default of a field in the binary encoding of the field's type.
    ///
    /// # Errors
    /// The default has the wrong type.
    pub fn default_of(&self, field: &Field) -> Result<Option<Vec<u8>>, InvalidSchema> {
        self.encoded_default(field, &mut Budget::default())
    }

    fn encoded_default(
        &self,
        field: &Field,
        budget: &mut Budget,
    ) -> Result<Option<Vec<u8>>, InvalidSchema> {
        let Some(default) = &field.default else {
            return Ok(None);
        };
        let encoded = from_json::encode_default(self, field.type_id, default, budget);
        budget.check().map_err(|over| {
            InvalidSchema(format!("{over}, at the default of field `{}`", field.name))
        })?;
        encoded
            .map(Some)
            .map_err(|misfit| invalid_default(field, &misfit))
    }

    fn all_fields(&self) -> impl Iterator<Item = &Field> {
        self.types.iter().flat_map(|found| found.kind.fields())
    }
}

fn invalid_default(field: &Field, why: &dyn std::fmt::Display) -> InvalidSchema {
    InvalidSchema(format!(
        "the default of field `{}` is invalid: {why}",
        field.name
    ))
}

fn check_spelling(name: &str) -> Result<(), InvalidSchema> {
    if name.starts_with(|c: char| c.is_alphabetic() || c == '_')
        && name.chars().all(|c| c.is_alphanumeric() || c == '_')
    {
        return Ok(());
    }
    Err(InvalidSchema(format!(
        "`{name}` is not a valid name: use letters, digits and `_`, and no digit first"
    )))
}

impl Type {
    const fn plain(kind: Kind) -> Self {
        Self {
            kind,
            logical: None,
        }
    }
}

impl std::fmt::Display for Type {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (self.logical, self.kind.name()) {
            (Some(logical), _) => write!(f, "{logical}"),
            (None, Some(name)) => write!(f, "{} {}", self.kind.word(), name.full),
            (None, None) => f.write_str(self.kind.word()),
        }
    }
}

impl Kind {
    /// The specification's word for the type.
    #[must_use]
    pub const fn word(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::String => "string",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Record(..) => "record",
            Self::Enum(..) => "enum",
            Self::Fixed(..) => "fixed",
        }
    }

    /// The name of a named type.
    #[must_use]
    pub const fn name(&self) -> Option<&Name> {
        match self {
            Self::Record(name, _) | Self::Enum(name, _) | Self::Fixed(name, _) => Some(name),
            _ => None,
        }
    }

    /// The fields of a record; none for any other type.
    #[must_use]
    pub fn fields(&self) -> &[Field] {
        match self {
            Self::Record(_, fields) => fields,
            _ => &[],
        }
    }

    /// The text that identifies the type within a union: its full name, or else its word.
    #[must_use]
    pub fn label(&self) -> &str {
        self.name().map_or_else(|| self.word(), |name| &name.full)
    }
}

impl Name {
    /// The name without its namespace.
    #[must_use]
    pub fn short(&self) -> &str {
        short_name(&self.full)
    }
}

/// Removes the namespace from a full name.
#[must_use]
pub fn short_name(full: &str) -> &str {
    full.rsplit('.').next().unwrap_or(full)
}
