//! A macro for enums that are serialized as one word. Such an enum preserves an unknown word, which a newer release may
//! have sent.

/// Defines an enum with a variant for each word, and the variant `Other` for all other words.
///
/// The enum is serialized as a plain string. Its default is the empty word, which stands for a field that an older
/// release does not send.
macro_rules! open_enum {
    ($(#[$attribute:meta])* $name:ident { $($variant:ident = $word:literal,)+ }) => {
        $(#[$attribute])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum $name {
            $($variant,)+
            /// A word that has no variant in this release.
            Other(String),
        }

        impl $name {
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$variant => $word,)+
                    Self::Other(word) => word,
                }
            }
        }

        impl From<&str> for $name {
            fn from(word: &str) -> Self {
                match word {
                    $($word => Self::$variant,)+
                    _ => Self::Other(word.to_owned()),
                }
            }
        }

        impl Default for $name {
            fn default() -> Self {
                Self::Other(String::new())
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                formatter.pad(self.as_str())
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.as_str())
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                <String as serde::Deserialize>::deserialize(deserializer).map(|word| Self::from(word.as_str()))
            }
        }
    };
}

pub(crate) use open_enum;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::monitoring::overview::{DeployPhase, DeployProgress};

    #[test]
    fn known_and_unknown_words_are_sent_as_they_were_read() {
        for (word, phase) in [("backing-up", DeployPhase::BackingUp), ("newer", DeployPhase::Other("newer".into()))] {
            let progress: DeployProgress = serde_json::from_value(json!({ "Phase": word })).unwrap();
            assert_eq!(progress.phase, phase);
            assert_eq!(json!(progress)["Phase"], word);
        }
        assert_eq!(json!(DeployProgress::default())["Phase"], "");
        assert_eq!(format!("{:<7}|", DeployPhase::Ended), "ended  |");
    }
}
