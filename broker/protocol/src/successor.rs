//! The link between a released type that cannot grow and its `#[non_exhaustive]` successor.
//!
//! Only the `released.rs` files of logferry's crates use this module. A released type keeps its fields, and takes its
//! defaults and its serialized form from the successor.

use std::collections::BTreeMap;

/// A value that uses something newer than the released type that was asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "this value uses a feature that the deprecated type `{released}` cannot hold; use its successor"
)]
#[non_exhaustive]
pub struct Unrepresentable {
    /// The path of the released type.
    pub released: &'static str,
}

/// A released type with a successor.
pub trait Released: Sized {
    /// The type that the product uses.
    type Successor;

    /// Converts to the successor, whose additional fields get their defaults.
    fn successor(&self) -> Self::Successor;

    /// Converts from the successor, and drops whatever this type cannot hold.
    fn approximate(successor: &Self::Successor) -> Self;

    /// Removes the parts of a successor that older readers may ignore.
    fn strip_optional(_successor: &mut Self::Successor) {}

    /// Converts from the successor.
    ///
    /// # Errors
    /// Fails if the conversion would change the meaning of the value.
    fn exact(mut successor: Self::Successor) -> Result<Self, Unrepresentable>
    where
        Self::Successor: PartialEq,
    {
        Self::strip_optional(&mut successor);
        let released = Self::approximate(&successor);
        match released.successor() == successor {
            true => Ok(released),
            false => Err(Unrepresentable {
                released: std::any::type_name::<Self>(),
            }),
        }
    }
}

impl<T: Released> Released for Option<T> {
    type Successor = Option<T::Successor>;

    fn successor(&self) -> Self::Successor {
        self.as_ref().map(T::successor)
    }
    fn approximate(successor: &Self::Successor) -> Self {
        successor.as_ref().map(T::approximate)
    }
    fn strip_optional(successor: &mut Self::Successor) {
        successor.iter_mut().for_each(T::strip_optional);
    }
}

impl<T: Released, E: Clone> Released for Result<T, E> {
    type Successor = Result<T::Successor, E>;

    fn successor(&self) -> Self::Successor {
        self.as_ref().map(T::successor).map_err(E::clone)
    }
    fn approximate(successor: &Self::Successor) -> Self {
        successor.as_ref().map(T::approximate).map_err(E::clone)
    }
}

impl<T: Released> Released for Vec<T> {
    type Successor = Vec<T::Successor>;

    fn successor(&self) -> Self::Successor {
        self.iter().map(T::successor).collect()
    }
    fn approximate(successor: &Self::Successor) -> Self {
        successor.iter().map(T::approximate).collect()
    }
    fn strip_optional(successor: &mut Self::Successor) {
        successor.iter_mut().for_each(T::strip_optional);
    }
}

impl<K: Ord + Clone, T: Released> Released for BTreeMap<K, T> {
    type Successor = BTreeMap<K, T::Successor>;

    fn successor(&self) -> Self::Successor {
        let entries = self.iter();
        entries
            .map(|(key, value)| (key.clone(), value.successor()))
            .collect()
    }
    fn approximate(successor: &Self::Successor) -> Self {
        let entries = successor.iter();
        entries
            .map(|(key, value)| (key.clone(), T::approximate(value)))
            .collect()
    }
    fn strip_optional(successor: &mut Self::Successor) {
        successor.values_mut().for_each(T::strip_optional);
    }
}

/// Defines a released struct with public fields, and its conversions.
///
/// The `same` fields have the successor's types, and the `converted` ones have released types. `blank` builds a
/// successor whose listed fields are then overwritten. `optional` clears the fields that older readers ignore.
#[doc(hidden)]
#[macro_export]
macro_rules! released_struct {
    ($(
        $(#[$attribute:meta])*
        $name:ident => $successor:ty: [$($delegated:ident),*] {
            same { $($same:ident: $same_type:ty),* $(,)? }
            $(converted { $($converted:ident: $converted_type:ty),* $(,)? })?
            blank |$old:pat_param| $blank:expr;
            $(optional |$stripped:ident| $strip:expr;)?
        }
    )*) => {$(
        #[doc = concat!("The released form of [`", stringify!($successor), "`], which documents the fields.")]
        $(#[$attribute])*
        pub struct $name {
            $(#[doc = "See the successor."] pub $same: $same_type,)*
            $($(#[doc = "See the successor."] pub $converted: $converted_type,)*)?
        }

        impl $crate::successor::Released for $name {
            type Successor = $successor;

            fn successor(&self) -> $successor {
                let $old = self;
                let mut successor: $successor = $blank;
                $(successor.$same.clone_from(&self.$same);)*
                $($(successor.$converted = $crate::successor::Released::successor(&self.$converted);)*)?
                successor
            }

            fn approximate(successor: &$successor) -> Self {
                Self {
                    $($same: Clone::clone(&successor.$same),)*
                    $($($converted: $crate::successor::Released::approximate(&successor.$converted),)*)?
                }
            }

            fn strip_optional(_successor: &mut $successor) {
                $($(<$converted_type as $crate::successor::Released>::strip_optional(&mut _successor.$converted);)*)?
                $(let $stripped = _successor; $strip;)?
            }
        }

        $crate::delegate_to_successor!($name: From $(, $delegated)*);
    )*};
}

/// Implements traits of a [`Released`] type through its successor.
#[doc(hidden)]
#[macro_export]
macro_rules! delegate_to_successor {
    ($name:ty: From) => {
        impl From<$name> for <$name as $crate::successor::Released>::Successor {
            fn from(released: $name) -> Self {
                $crate::successor::Released::successor(&released)
            }
        }
    };
    ($name:ty: Default) => {
        impl Default for $name {
            fn default() -> Self {
                $crate::successor::Released::approximate(&Default::default())
            }
        }
    };
    ($name:ty: Serialize) => {
        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                serde::Serialize::serialize(&$crate::successor::Released::successor(self), to)
            }
        }
    };
    ($name:ty: Deserialize) => {
        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                $crate::successor::Released::exact(serde::Deserialize::deserialize(from)?)
                    .map_err(serde::de::Error::custom)
            }
        }
    };
    ($name:ty: $first:ident, $($rest:ident),+) => {
        $crate::delegate_to_successor!($name: $first);
        $crate::delegate_to_successor!($name: $($rest),+);
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Default, PartialEq)]
    pub struct Grown {
        size: u32,
        meaning: Option<u32>,
        hint: Option<u32>,
    }

    mod released {
        released_struct! {
            #[derive(Debug, PartialEq)]
            Old => super::Grown: [Default] {
                same { size: u32 }
                blank |_| Default::default();
                optional |grown| grown.hint = None;
            }
        }
    }

    #[test]
    fn a_newer_field_is_refused_unless_it_is_optional() {
        let grown = |meaning, hint| {
            vec![Grown {
                size: 7,
                meaning,
                hint,
            }]
        };
        let old = Ok(vec![released::Old { size: 7 }]);
        assert_eq!(Released::exact(grown(None, None)), old);
        assert_eq!(Released::exact(grown(None, Some(1))), old);
        let refused = Vec::<released::Old>::exact(grown(Some(1), None)).unwrap_err();
        assert!(refused.to_string().contains("released::Old"), "{refused}");
    }
}
