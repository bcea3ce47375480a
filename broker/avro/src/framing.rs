//! The ways in which a Kafka record names the schema of its value.

use std::fmt;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[expect(deprecated, reason = "the released name")]
pub use crate::released::Framing;

const SINGLE_OBJECT_MAGIC: [u8; 2] = [0xc3, 0x01];

/// The framing that a topic's producers write. It is configured, never guessed.
///
/// It says nothing about the language of the schema: Confluent and Apicurio frame Protobuf and JSON in the same way.
/// Apicurio's serializers put the id into a header, or else write byte 0 and the id before the datum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum WireFormat {
    /// Byte 0 and an id of four bytes, or byte 1 and a GUID: in the header `__value_schema_id`, or else before
    /// the datum.
    Confluent,
    /// Apicurio with a global id of eight bytes, the default of version 2.
    #[serde(rename = "apicurio2")]
    ApicurioGlobal8,
    /// Apicurio with a content id of four bytes, the default of version 3.
    #[serde(rename = "apicurio3")]
    ApicurioContent4,
    /// Apicurio with a global id of four bytes.
    ApicurioGlobal4,
    /// Apicurio with a content id of eight bytes.
    ApicurioContent8,
    /// The specification's single-object encoding: two marker bytes and a fingerprint.
    SingleObject,
    /// The datum alone.
    Bare,
}

/// The identity of a writer schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
// With a tag of one byte, each record's id would be copied in overlapping pieces, with store-forwarding stalls.
#[repr(u64)]
pub enum SchemaId {
    /// Confluent's id, or Apicurio's content id.
    Number(i64),
    /// Apicurio's global id.
    Global(i64),
    /// Confluent's GUID.
    Guid(Uuid),
    /// The fingerprint of the canonical form.
    Fingerprint(u64),
    /// The one schema of bare datums.
    Only,
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(id) => write!(f, "schema {id}"),
            Self::Global(id) => write!(f, "the schema with global id {id}"),
            Self::Guid(guid) => write!(f, "schema {guid}"),
            Self::Fingerprint(sum) => write!(f, "the schema with fingerprint {sum:016x}"),
            Self::Only => f.write_str("the schema file"),
        }
    }
}

/// A record header: its name and its value.
pub type Header<'a> = (&'a [u8], Option<&'a [u8]>);

impl WireFormat {
    /// Returns true if each record names its schema by a registry's id.
    #[must_use]
    pub const fn uses_registry(self) -> bool {
        !matches!(self, Self::Bare | Self::SingleObject)
    }

    /// Splits a record into the id of its schema and its datum.
    ///
    /// # Errors
    /// Describes the expected framing, and the one that the value seems to have.
    #[inline]
    pub fn split<'v, 'h>(
        self,
        value: &'v [u8],
        headers: impl IntoIterator<Item = Header<'h>>,
    ) -> Result<(SchemaId, &'v [u8]), String> {
        let mut in_header = None;
        // As in Kafka's own clients, the last header of a name counts.
        for (name, content) in headers {
            in_header = self.header(name, content)?.or(in_header);
        }
        match in_header {
            Some(id) => Ok((id, value)),
            None => self.split_prefix(value).ok_or_else(|| self.mismatch(value)),
        }
    }

    /// Splits off the id at the start of a value, for a record without headers.
    #[must_use]
    #[inline(always)]
    pub fn split_prefix(self, value: &[u8]) -> Option<(SchemaId, &[u8])> {
        match (self, value) {
            (Self::Confluent | Self::ApicurioContent4, [0, rest @ ..]) => {
                let (id, datum) = rest.split_first_chunk()?;
                Some((SchemaId::Number(i32::from_be_bytes(*id).into()), datum))
            }
            (Self::Confluent, [1, rest @ ..]) => {
                let (guid, datum) = rest.split_first_chunk()?;
                Some((SchemaId::Guid(Uuid::from_bytes(*guid)), datum))
            }
            (Self::ApicurioGlobal4, [0, rest @ ..]) => {
                let (id, datum) = rest.split_first_chunk()?;
                Some((SchemaId::Global(i32::from_be_bytes(*id).into()), datum))
            }
            (Self::ApicurioContent8, [0, rest @ ..]) => {
                let (id, datum) = rest.split_first_chunk()?;
                Some((SchemaId::Number(i64::from_be_bytes(*id)), datum))
            }
            (Self::ApicurioGlobal8, [0, rest @ ..]) => {
                let (id, datum) = rest.split_first_chunk()?;
                Some((SchemaId::Global(i64::from_be_bytes(*id)), datum))
            }
            (Self::SingleObject, _) => {
                let (sum, datum) = value
                    .strip_prefix(&SINGLE_OBJECT_MAGIC)?
                    .split_first_chunk()?;
                Some((SchemaId::Fingerprint(u64::from_le_bytes(*sum)), datum))
            }
            (Self::Bare, _) => Some((SchemaId::Only, value)),
            _ => None,
        }
    }

    fn header(self, name: &[u8], content: Option<&[u8]>) -> Result<Option<SchemaId>, String> {
        let content = content.unwrap_or_default();
        let number = || content.try_into().ok().map(i64::from_be_bytes);
        let id = match (self, name) {
            (Self::Confluent, b"__value_schema_id") => {
                let whole = self
                    .split_prefix(content)
                    .filter(|(_, rest)| rest.is_empty());
                whole.map(|(id, _)| id)
            }
            (Self::Confluent | Self::SingleObject | Self::Bare, _) => return Ok(None),
            (_, b"apicurio.value.globalId") => number().map(SchemaId::Global),
            (_, b"apicurio.value.contentId") => number().map(SchemaId::Number),
            _ => return Ok(None),
        };
        id.map(Some)
            .ok_or_else(|| format!("the header `{}` holds no schema id", name.escape_ascii()))
    }

    #[cold]
    fn mismatch(self, value: &[u8]) -> String {
        let expected = match self {
            Self::Confluent => "Confluent's framing (byte 0 and a 4-byte id)",
            Self::ApicurioGlobal8 | Self::ApicurioContent8 => {
                "Apicurio's framing (byte 0 and an 8-byte id)"
            }
            Self::ApicurioGlobal4 | Self::ApicurioContent4 => {
                "Apicurio's framing (byte 0 and a 4-byte id)"
            }
            Self::SingleObject | Self::Bare => "the single-object encoding (bytes c3 01)",
        };
        let found = match (value, value.trim_ascii_start()) {
            ([], _) => "is empty".to_owned(),
            (_, [b'{' | b'[', ..]) => "looks like JSON".to_owned(),
            ([b'O', b'b', b'j', 1, ..], _) => "looks like an Avro container file".to_owned(),
            ([0xc3, 0x01, _, _, _, _, _, _, _, _, ..], _) => {
                "looks like the single-object encoding".to_owned()
            }
            ([0, ..], _) if self == Self::SingleObject => {
                "looks like a registry's framing".to_owned()
            }
            ([first, ..], _) => format!("has {} bytes and begins with {first:02x}", value.len()),
        };
        format!("the value lacks {expected}: it {found}")
    }

    /// Returns the bytes that precede a datum, or `None` if this framing cannot express the id.
    #[must_use]
    pub fn prefix_of(self, id: SchemaId) -> Option<Vec<u8>> {
        Some(match (self, id) {
            (Self::Confluent | Self::ApicurioContent4, SchemaId::Number(id))
            | (Self::ApicurioGlobal4, SchemaId::Global(id)) => {
                [[0].as_slice(), &i32::try_from(id).ok()?.to_be_bytes()].concat()
            }
            (Self::ApicurioGlobal8, SchemaId::Global(id))
            | (Self::ApicurioContent8, SchemaId::Number(id)) => {
                [[0].as_slice(), &id.to_be_bytes()].concat()
            }
            (Self::SingleObject, SchemaId::Fingerprint(sum)) => {
                [SINGLE_OBJECT_MAGIC.as_slice(), &sum.to_le_bytes()].concat()
            }
            (Self::Bare, _) => Vec::new(),
            _ => return None,
        })
    }
}
