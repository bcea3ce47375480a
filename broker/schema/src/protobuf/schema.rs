//! A linked Protobuf schema in the form that decoding needs.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use prost_reflect::prost::Message as _;
use prost_reflect::prost_types::DescriptorProto;
use prost_reflect::{
    self as reflect, DynamicMessage, FieldDescriptor, FileDescriptor, MessageDescriptor,
    ReflectMessage as _,
};

use super::{column_spelling, files};
use crate::SchemaBundle;

/// A file and its imports.
#[derive(Debug)]
pub struct Schema {
    messages: Vec<Message>,
    enums: Vec<Enum>,
    /// The outermost messages of the file, in the order that message indexes count.
    outermost: Vec<MessageId>,
    by_name: HashMap<String, usize>,
    file: FileDescriptor,
}

/// The number of a message type within its schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId(usize);

/// A message type.
#[derive(Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Message {
    /// The name with its package.
    pub name: String,
    /// The fields, in the order of their numbers.
    pub fields: Vec<Field>,
    /// The meaning of one of Google's well-known types.
    pub meaning: Option<WellKnown>,
    pub(super) has_oneof: bool,
    pub(super) is_map_entry: bool,
    /// The messages declared inside it, in the order that message indexes count.
    nested: Vec<MessageId>,
}

/// A field of a message.
#[derive(Debug, PartialEq)]
#[non_exhaustive]
pub struct Field {
    /// Its name in the `.proto` file.
    pub name: String,
    /// Its number.
    pub number: u32,
    /// Its type; for a map, that of the entries.
    pub kind: Kind,
    /// The number of its values, and the meaning of none.
    pub cardinality: Cardinality,
    /// The name of the `oneof` that it belongs to.
    pub(super) oneof: Option<String>,
}

/// The number of a field's values.
#[derive(Debug, PartialEq)]
pub enum Cardinality {
    /// One or none.
    Optional,
    /// One, which is the default if the bytes have none.
    Defaulted(DefaultValue),
    /// Exactly one.
    Required,
    /// A list.
    Repeated,
    /// A list of entries, of which the last of each key counts.
    Map,
}

/// The value of an absent field.
#[derive(Debug, Default, PartialEq)]
pub struct DefaultValue {
    /// A number as its kind has it on the wire.
    pub(super) bits: u64,
    pub(super) bytes: Vec<u8>,
}

/// The types of the language.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the language defines each")]
pub enum Kind {
    Double,
    Float,
    Int32,
    Int64,
    Uint32,
    Uint64,
    Sint32,
    Sint64,
    Fixed32,
    Fixed64,
    Sfixed32,
    Sfixed64,
    Bool,
    String,
    Bytes,
    Enum(usize),
    Message(MessageId),
    Group(MessageId),
}

/// An enum type.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Enum {
    name: String,
    /// The first name of each number.
    symbols: BTreeMap<i32, String>,
}

/// The well-known types that are more than their fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WellKnown {
    /// `Timestamp`.
    Timestamp,
    /// `Duration`.
    Duration,
    /// A message that stands for its only field: a wrapper such as `Int64Value`, a `Struct` or a `ListValue`.
    Wrapper,
    /// `Value`: any JSON value.
    Value,
}

impl Schema {
    pub(crate) fn parse(bundle: &SchemaBundle) -> Result<Self, String> {
        let (file, parsed) = files::link(bundle)?;
        let pool = file.parent_pool();
        let ids = TypeIds {
            messages: numbered(
                pool.all_messages()
                    .map(|found| found.full_name().to_owned()),
            ),
            enums: numbered(pool.all_enums().map(|found| found.full_name().to_owned())),
        };
        let enums = pool.all_enums().map(|found| {
            let mut symbols = BTreeMap::new();
            for value in &found.enum_descriptor_proto().value {
                symbols
                    .entry(value.number())
                    .or_insert_with(|| value.name().to_owned());
            }
            Enum {
                name: found.full_name().to_owned(),
                symbols,
            }
        });
        let mut schema = Self {
            messages: pool
                .all_messages()
                .map(|found| ids.message(&found))
                .collect::<Result<_, _>>()?,
            enums: enums.collect(),
            outermost: Vec::new(),
            by_name: ids.messages.clone(),
            file: file.clone(),
        };
        schema.outermost = schema.index(
            file.package_name(),
            &parsed.descriptor.message_type,
            parsed.is_text,
            &ids,
        );
        Ok(schema)
    }

    /// Numbers declared messages as serializers do. In a text, they do not count the entry types of `map<…>` fields.
    fn index(
        &mut self,
        scope: &str,
        declared: &[DescriptorProto],
        is_text: bool,
        ids: &TypeIds,
    ) -> Vec<MessageId> {
        let is_implied = |found: &&DescriptorProto| {
            is_text
                && found
                    .options
                    .as_ref()
                    .is_some_and(|options| options.map_entry())
        };
        let mut counted = Vec::new();
        for found in declared.iter().filter(|found| !is_implied(found)) {
            let name = format!("{scope}.{}", found.name());
            let name = name.trim_start_matches('.');
            let (id, nested) = (
                ids.of_message(name),
                self.index(name, &found.nested_type, is_text, ids),
            );
            if let Some(message) = self.messages.get_mut(id.0) {
                message.nested = nested;
            }
            counted.push(id);
        }
        counted
    }

    /// Returns a message type of this schema.
    #[must_use]
    #[inline]
    pub fn message(&self, id: MessageId) -> &Message {
        static EMPTY: Message = Message {
            name: String::new(),
            fields: Vec::new(),
            meaning: None,
            has_oneof: false,
            is_map_entry: false,
            nested: Vec::new(),
        };
        self.messages.get(id.0).unwrap_or(&EMPTY)
    }

    pub(super) fn enum_type(&self, id: usize) -> &Enum {
        static EMPTY: Enum = Enum {
            name: String::new(),
            symbols: BTreeMap::new(),
        };
        self.enums.get(id).unwrap_or(&EMPTY)
    }

    /// All message types, including the imported ones.
    pub fn message_ids(&self) -> impl Iterator<Item = MessageId> + use<> {
        (0..self.messages.len()).map(MessageId)
    }

    /// The number of fields of all message types.
    #[must_use]
    pub fn field_count(&self) -> usize {
        self.messages
            .iter()
            .map(|message| message.fields.len())
            .sum()
    }

    /// Finds a message by its full name.
    #[must_use]
    pub fn find(&self, name: &str) -> Option<MessageId> {
        self.by_name.get(name).copied().map(MessageId)
    }

    /// Finds a message by its full name, or by the name without its package if only one has that.
    ///
    /// # Errors
    /// Lists the messages of the file.
    pub fn named(&self, name: &str) -> Result<MessageId, String> {
        let (all, suffix) = (
            || (0..self.messages.len()).map(MessageId),
            format!(".{name}"),
        );
        let mut similar = all().filter(|id| self.message(*id).name.ends_with(&suffix));
        let only = similar.next().filter(|_| similar.next().is_none());
        self.find(name).or(only).ok_or_else(|| {
            format!(
                "no single message has the name `{name}`; the file has {}",
                self.listed()
            )
        })
    }

    /// Returns the message that `name` selects, or else the only outermost one that no other one contains.
    ///
    /// # Errors
    /// Lists the messages of the file.
    pub fn chosen(&self, name: Option<&str>) -> Result<MessageId, String> {
        if let Some(name) = name {
            return self.named(name);
        }
        let mut roots = self.outermost.clone();
        for (index, message) in self.messages.iter().enumerate() {
            let parts = message
                .fields
                .iter()
                .filter_map(|field| field.kind.message());
            for part in parts.filter(|part| part.0 != index) {
                roots.retain(|root| *root != part);
            }
        }
        match (roots.as_slice(), self.outermost.as_slice()) {
            ([only], _) | (_, [only]) => Ok(*only),
            _ => Err(format!("the file has {}", self.listed())),
        }
    }

    fn listed(&self) -> String {
        let names: Vec<_> = self
            .outermost
            .iter()
            .map(|id| &*self.message(*id).name)
            .collect();
        match names.is_empty() {
            true => "no messages".to_owned(),
            false => format!("the messages `{}`", names.join("`, `")),
        }
    }

    /// Returns the message that a record's message indexes select.
    ///
    /// # Errors
    /// The file has no such message.
    #[inline]
    pub fn at_indexes(&self, indexes: &[usize]) -> Result<MessageId, String> {
        let (mut level, mut found) = (&self.outermost, None);
        for index in indexes {
            found = level.get(*index).copied();
            let Some(id) = found else { break };
            level = &self.message(id).nested;
        }
        found.ok_or_else(|| {
            format!(
                "the message index {indexes:?} selects nothing; the file has {}",
                self.listed()
            )
        })
    }

    /// Returns each message of the file with its message indexes.
    #[must_use]
    pub fn declared(&self) -> Vec<(Vec<usize>, MessageId)> {
        let (mut all, mut open) = (Vec::new(), vec![(Vec::new(), &self.outermost)]);
        while let Some((outer, level)) = open.pop() {
            for (index, id) in level.iter().enumerate() {
                let indexes = [outer.as_slice(), &[index]].concat();
                open.push((indexes.clone(), &self.message(*id).nested));
                all.push((indexes, *id));
            }
        }
        all
    }

    /// Returns one of the `params` in a field's option `confluent.field_meta`.
    #[must_use]
    pub fn field_parameter(&self, id: MessageId, field: &Field, name: &str) -> Option<String> {
        let pool = self.file.parent_pool();
        let extension = pool.get_extension_by_name("confluent.field_meta")?;
        let message = pool.get_message_by_name(&self.message(id).name)?;
        let options = message.get_field(field.number)?.options();
        let is_for_fields = extension.containing_message() == options.descriptor();
        let meta = is_for_fields.then(|| options.get_extension(&extension))?;
        let parameters = meta.as_message()?.get_field_by_name("params")?;
        let value = parameters
            .as_map()?
            .get(&reflect::MapKey::String(name.to_owned()))?;
        value.as_str().map(str::to_owned)
    }

    pub(super) fn package(&self) -> &str {
        self.file.package_name()
    }

    /// Returns true if both declare the same types in the same order, whatever their spelling and options.
    #[must_use]
    pub fn decodes_like(&self, other: &Self) -> bool {
        (&self.messages, &self.enums, &self.outermost)
            == (&other.messages, &other.enums, &other.outermost)
    }

    /// Returns the file as a descriptor in base64.
    #[must_use]
    pub fn serialized(&self) -> String {
        files::serialized(&self.file)
    }

    /// Returns the name of a type as a `.proto` file spells it.
    #[must_use]
    pub fn type_name(&self, kind: Kind) -> String {
        match kind {
            Kind::Enum(id) => self.enum_type(id).name.clone(),
            Kind::Message(id) | Kind::Group(id) => self.message(id).name.clone(),
            scalar => format!("{scalar:?}").to_lowercase(),
        }
    }

    /// Returns a message, and the messages in its fields at any depth.
    #[doc(hidden)]
    pub fn with_parts(&self, id: MessageId) -> impl Iterator<Item = &Message> {
        let mut seen = BTreeSet::from([id]);
        let mut open = vec![id];
        std::iter::from_fn(move || {
            let message = self.message(open.pop()?);
            let parts = message
                .fields
                .iter()
                .filter_map(|field| field.kind.message());
            open.extend(parts.filter(|part| seen.insert(*part)));
            Some(message)
        })
    }

    /// Appends the bytes of a message that is given in Protobuf's JSON mapping, or as `logferry sql` prints it.
    ///
    /// # Errors
    /// The JSON does not fit the message.
    pub fn encode(&self, id: MessageId, json: &str, out: &mut Vec<u8>) -> Result<(), String> {
        let descriptor = self
            .file
            .parent_pool()
            .get_message_by_name(&self.message(id).name);
        let descriptor = descriptor.ok_or("the schema lacks the message")?;
        let parse = |json: &str| {
            let mut from = serde_json::Deserializer::from_str(json);
            let message = DynamicMessage::deserialize(descriptor.clone(), &mut from)?;
            from.end().map(|()| message)
        };

        // Translating is slow, so it comes first only where it is sure to be needed.
        let translated =
            || column_spelling::in_json_mapping(&descriptor, json).map(|json| parse(&json));
        let message = match json.contains("\"$base64\"") {
            true => translated().unwrap_or_else(|| parse(json)),
            false => parse(json).or_else(|error| translated().unwrap_or(Err(error))),
        };
        let bytes = message
            .map_err(|error| error.to_string().replace("line 1 column", "column"))?
            .encode_to_vec();
        // The library does not check required fields.
        let written = super::to_json::message(self, id, &bytes).map_err(|why| why.to_string())?;
        super::defaults::warn_of_changes(&self.message(id).name, json, &written);
        out.extend(bytes);
        Ok(())
    }
}

impl DefaultValue {
    /// The bytes of a string.
    #[must_use]
    pub const fn size(&self) -> usize {
        self.bytes.len()
    }
}

impl Enum {
    /// Returns the name of a number, if the schema has one.
    #[must_use]
    #[inline]
    pub fn symbol(&self, number: i32) -> Option<&str> {
        self.symbols.get(&number).map(String::as_str)
    }
}

impl Kind {
    /// Returns the type of a message or a group.
    #[must_use]
    pub const fn message(self) -> Option<MessageId> {
        match self {
            Self::Message(id) | Self::Group(id) => Some(id),
            _ => None,
        }
    }
}

fn numbered(names: impl Iterator<Item = String>) -> HashMap<String, usize> {
    names.zip(0..).collect()
}

/// The numbers of a pool's types, by their full names.
struct TypeIds {
    messages: HashMap<String, usize>,
    enums: HashMap<String, usize>,
}

impl TypeIds {
    fn of_message(&self, name: &str) -> MessageId {
        MessageId(self.messages.get(name).copied().unwrap_or(usize::MAX))
    }

    fn message(&self, found: &MessageDescriptor) -> Result<Message, String> {
        let mut fields: Vec<_> = found.fields().map(|field| self.field(&field)).collect();
        fields.sort_by_key(|field| field.number);
        let is_entry = match fields.as_slice() {
            [key, value] => {
                (key.number, value.number) == (1, 2)
                    && key.kind.message().is_none()
                    && fields.iter().all(Field::is_single)
            }
            _ => false,
        };
        if found.is_map_entry() && !is_entry {
            return Err(format!(
                "the map entry `{}` needs a key and a value",
                found.full_name()
            ));
        }
        Ok(Message {
            name: found.full_name().to_owned(),
            meaning: meaning(found.full_name(), &fields),
            has_oneof: fields.iter().any(|field| field.oneof.is_some()),
            nested: Vec::new(),
            is_map_entry: found.is_map_entry(),
            fields,
        })
    }

    fn field(&self, field: &FieldDescriptor) -> Field {
        use reflect::Kind as K;
        let kind = match field.kind() {
            K::Double => Kind::Double,
            K::Float => Kind::Float,
            K::Int32 => Kind::Int32,
            K::Int64 => Kind::Int64,
            K::Uint32 => Kind::Uint32,
            K::Uint64 => Kind::Uint64,
            K::Sint32 => Kind::Sint32,
            K::Sint64 => Kind::Sint64,
            K::Fixed32 => Kind::Fixed32,
            K::Fixed64 => Kind::Fixed64,
            K::Sfixed32 => Kind::Sfixed32,
            K::Sfixed64 => Kind::Sfixed64,
            K::Bool => Kind::Bool,
            K::String => Kind::String,
            K::Bytes => Kind::Bytes,
            K::Enum(found) => Kind::Enum(
                self.enums
                    .get(found.full_name())
                    .copied()
                    .unwrap_or(usize::MAX),
            ),
            K::Message(found) if field.is_group() => {
                Kind::Group(self.of_message(found.full_name()))
            }
            K::Message(found) => Kind::Message(self.of_message(found.full_name())),
        };
        let declared = field.field_descriptor_proto();
        let oneof = field
            .containing_oneof()
            .filter(|_| !declared.proto3_optional());
        let has_default = !field.supports_presence()
            || (declared.default_value.is_some() && oneof.is_none())
            || field.parent_message().is_map_entry();
        let cardinality = match field.cardinality() {
            _ if field.is_map() => Cardinality::Map,
            reflect::Cardinality::Repeated => Cardinality::Repeated,
            reflect::Cardinality::Required => Cardinality::Required,
            reflect::Cardinality::Optional if has_default => {
                Cardinality::Defaulted(default_value(field, kind))
            }
            reflect::Cardinality::Optional => Cardinality::Optional,
        };
        Field {
            name: field.name().to_owned(),
            number: field.number(),
            kind,
            cardinality,
            oneof: oneof.map(|oneof| oneof.name().to_owned()),
        }
    }
}

impl Field {
    /// Returns true unless it is a list or a map.
    #[must_use]
    pub const fn is_single(&self) -> bool {
        !matches!(self.cardinality, Cardinality::Repeated | Cardinality::Map)
    }
}

fn default_value(field: &FieldDescriptor, kind: Kind) -> DefaultValue {
    use reflect::Value as V;
    let signed = |number: i64| match kind {
        Kind::Sint32 | Kind::Sint64 => (number << 1 ^ number >> 63).cast_unsigned(),
        _ => number.cast_unsigned(),
    };
    let (bits, bytes) = match field.default_value() {
        V::Bool(value) => (value.into(), Vec::new()),
        V::I32(value) | V::EnumNumber(value) => (signed(value.into()), Vec::new()),
        V::I64(value) => (signed(value), Vec::new()),
        V::U32(value) => (value.into(), Vec::new()),
        V::U64(value) => (value, Vec::new()),
        V::F32(value) => (value.to_bits().into(), Vec::new()),
        V::F64(value) => (value.to_bits(), Vec::new()),
        V::String(value) => (0, value.into_bytes()),
        V::Bytes(value) => (0, value.to_vec()),
        _ => (0, Vec::new()),
    };
    DefaultValue { bits, bytes }
}

/// A reference may define other fields under a well-known name, so the fields count too.
fn meaning(name: &str, fields: &[Field]) -> Option<WellKnown> {
    let name = name.strip_prefix("google.protobuf.")?;
    let kinds: Vec<_> = fields
        .iter()
        .filter(|field| field.is_single())
        .map(|field| field.kind)
        .collect();
    match (name, fields.len()) {
        ("Timestamp", 2) if kinds == [Kind::Int64, Kind::Int32] => Some(WellKnown::Timestamp),
        ("Duration", 2) if kinds == [Kind::Int64, Kind::Int32] => Some(WellKnown::Duration),
        ("Value", 6) if kinds.len() == 6 => Some(WellKnown::Value),
        ("Struct" | "ListValue", 1) if kinds.is_empty() => Some(WellKnown::Wrapper),
        (_, 1) if name.ends_with("Value") && kinds.iter().all(|kind| kind.message().is_none()) => {
            Some(WellKnown::Wrapper)
        }
        _ => None,
    }
}
