//! Released items that have successors. The crate only exports them.

#![expect(deprecated, reason = "the released types refer to each other")]

use serde::{Deserialize, Serialize};

use crate::framing::{Header, SchemaId, WireFormat};

/// The released form of [`WireFormat`].
#[deprecated = "use `WireFormat`"]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Framing {
    /// See [`WireFormat::Confluent`].
    Confluent,
    /// See [`WireFormat::ApicurioGlobal8`].
    Apicurio2,
    /// See [`WireFormat::ApicurioContent4`].
    Apicurio3,
    /// See [`WireFormat::SingleObject`].
    SingleObject,
    /// See [`WireFormat::Bare`].
    Bare,
}

impl From<Framing> for WireFormat {
    fn from(released: Framing) -> Self {
        match released {
            Framing::Confluent => Self::Confluent,
            Framing::Apicurio2 => Self::ApicurioGlobal8,
            Framing::Apicurio3 => Self::ApicurioContent4,
            Framing::SingleObject => Self::SingleObject,
            Framing::Bare => Self::Bare,
        }
    }
}

impl Framing {
    /// Returns the framing that equals `format`, if there is one.
    #[must_use]
    pub const fn of(format: WireFormat) -> Option<Self> {
        match format {
            WireFormat::Confluent => Some(Self::Confluent),
            WireFormat::ApicurioGlobal8 => Some(Self::Apicurio2),
            WireFormat::ApicurioContent4 => Some(Self::Apicurio3),
            WireFormat::SingleObject => Some(Self::SingleObject),
            WireFormat::Bare => Some(Self::Bare),
            _ => None,
        }
    }

    /// See [`WireFormat::split`].
    ///
    /// # Errors
    /// The record has another framing.
    #[inline]
    pub fn split<'v, 'h>(
        self,
        value: &'v [u8],
        headers: impl IntoIterator<Item = Header<'h>>,
    ) -> Result<(SchemaId, &'v [u8]), String> {
        WireFormat::from(self).split(value, headers)
    }

    /// See [`WireFormat::prefix_of`].
    #[must_use]
    pub fn prefix_of(self, id: SchemaId) -> Option<Vec<u8>> {
        WireFormat::from(self).prefix_of(id)
    }
}
