//! The macro that declares codes, here and in the tools' crates.
//!
//! Deriving serde's traits for hundreds of variants would be slow to compile, and would lose the
//! codes that this version does not know.

/// Declares an enum with a code for each variant, and with its conversions to text and JSON.
/// The sentences come from the [`SentenceTable`](super::sentences::SentenceTable) that is in scope
/// as `SENTENCES`.
#[macro_export]
macro_rules! codes {
    ($(#[$doc:meta])* $name:ident {$(
        $(#[$variant_doc:meta])* $variant:ident $({ $($field:ident: $kind:ty),* })?
            = $code:literal,
    )*}) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name {
            $($(#[$variant_doc])* $variant $({ $($field: $kind),* })?,)*
            /// A code that this version does not know, or whose fields it cannot read.
            Unknown(Box<$crate::problem::UnknownCode>),
        }

        // The block keeps these imports from the caller's module.
        const _: () = {
            use serde_json::Value;
            use $crate::problem::field::{ProblemField, Place, UnknownCode, Visibility, document};
            use $crate::problem::sentences::{Arguments, Clusters, Show, Style, escape};

            impl $name {
                /// Each code, with the names of its fields.
                pub const ALL: &[(&str, &[&str])] =
                    &[$(($code, &[$($(stringify!($field)),*)?]),)*];

                /// Its stable name, such as `source-down`.
                #[must_use]
                pub fn code(&self) -> &str {
                    match self {
                        $(Self::$variant { .. } => $code,)*
                        Self::Unknown(unknown) => &unknown.code,
                    }
                }

                /// Its phrase, on one line and with all names escaped.
                #[must_use]
                pub fn text(&self, clusters: Clusters) -> String {
                    self.show(Style::new(clusters))
                }

                /// Whole sentences that say what to do about it.
                #[must_use]
                pub fn advice(&self, clusters: Clusters) -> Option<String> {
                    self.sentence("advice", Style::new(clusters))
                }

                fn sentence(&self, column: &str, style: Style) -> Option<String> {
                    let render = |fields: &Arguments<'_>| {
                        SENTENCES.render(self.code(), column, fields, style)
                    };
                    match self {
                        $(Self::$variant $({ $($field),* })? => {
                            render(&[$($((stringify!($field), $field as &dyn Show)),*)?])
                        })*
                        Self::Unknown(unknown) => unknown.sentence(column),
                    }
                }

                fn from_fields(code: &str, fields: &Value) -> Option<Self> {
                    Some(match code {
                        $($code => Self::$variant $({
                            $($field: ProblemField::from_json(&fields[stringify!($field)])?),*
                        })?,)*
                        _ => return None,
                    })
                }
            }

            impl ProblemField for $name {
                fn to_json(&self) -> Value {
                    let mut fields = Value::Object(serde_json::Map::new());
                    let mut set = |name: &str, value: Value| fields[name] = value;
                    match self {
                        $(Self::$variant $({ $($field),* })? => {
                            $($(set(stringify!($field), $field.to_json());)*)?
                        })*
                        Self::Unknown(unknown) => return unknown.json(),
                    }
                    document(self.code(), fields, self.to_string(), self.advice(Clusters::MIRROR))
                }

                fn from_json(json: &Value) -> Option<Self> {
                    let code = json["code"].as_str()?;
                    let unknown = || Self::Unknown(Box::new(UnknownCode::new(code, json)));
                    Some(Self::from_fields(code, &json["fields"]).unwrap_or_else(unknown))
                }

                fn fit(&mut self, bytes_left: &mut usize) {
                    match self {
                        $(Self::$variant $({ $($field),* })? => {
                            $($($field.fit(bytes_left);)*)?
                        })*
                        Self::Unknown(_) => {}
                    }
                }

                fn redact(&mut self, _: Place, is_visible: &Visibility<'_>) {
                    match self {
                        $(Self::$variant $({ $($field),* })? => {
                            $($($field.redact(($code, stringify!($field)), is_visible);)*)?
                        })*
                        Self::Unknown(_) => {}
                    }
                }
            }

            impl Show for $name {
                fn show(&self, style: Style) -> String {
                    let text = self.sentence("text", style);
                    text.unwrap_or_else(|| escape(self.code()).into_owned())
                }
            }

            impl std::fmt::Display for $name {
                fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                    f.write_str(&self.text(Clusters::MIRROR))
                }
            }

            impl serde::Serialize for $name {
                fn serialize<S: serde::Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
                    serde::Serialize::serialize(&self.to_json(), output)
                }
            }

            impl<'de> serde::Deserialize<'de> for $name {
                fn deserialize<D: serde::Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
                    let json: Value = serde::Deserialize::deserialize(input)?;
                    Self::from_json(&json).ok_or_else(|| serde::de::Error::missing_field("code"))
                }
            }
        };
    };
}
