//! Enumerations whose values have names in configurations and reports.

/// Implements `ALL`, `NAMES`, `name`, `Display`, `FromStr` and serde's traits for an enumeration.
/// `$what` describes the enumeration in errors. It is followed by the names of the values.
#[macro_export]
macro_rules! choices {
    ($type:ident, $what:literal: $($value:ident = $name:literal),+ $(,)?) => {
        impl $type {
            /// All values.
            pub const ALL: [Self; Self::NAMES.len()] = [$(Self::$value),+];

            /// The names of all values.
            pub const NAMES: &'static [&'static str] = &[$($name),+];

            /// Returns the name used in configurations and reports.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$value => $name,)+
                }
            }
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.name())
            }
        }

        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.name())
            }
        }

        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                String::deserialize(from)?.parse().map_err(serde::de::Error::custom)
            }
        }

        impl std::str::FromStr for $type {
            type Err = $crate::error::Error;

            fn from_str(text: &str) -> $crate::error::Result<Self> {
                Self::ALL.into_iter().find(|value| value.name() == text).ok_or_else(|| {
                    let names = $crate::options::choices::one_of(Self::NAMES);
                    let message = format!("{} is {text:?}: it must be {names}", $what);
                    $crate::error::Error::new($crate::error::ErrorKind::Invalid, message)
                })
            }
        }
    };
}

/// Returns the names as "a, b or c".
pub fn one_of(names: &[&str]) -> String {
    let (last, others) = names.split_last().expect("an enumeration has values");
    debug_assert!(!others.is_empty(), "a choice has at least two values");
    format!("{} or {last}", others.join(", "))
}
