//! The types that a problem's fields can have, and the macro that declares codes.
//!
//! Deriving serde's traits for hundreds of variants would be slow to compile, and would lose the
//! codes that this version does not know.

use protocol::error_code::ErrorCode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::sentences::{Show, Style, escape, quote};
use super::subject::Subject;

/// How many items an abbreviated list has.
pub(super) const ITEMS_SHOWN_MAX: usize = 5;

/// What an item of a list counts against a size limit, in addition to its strings.
const ITEM_BYTES: usize = 20;

/// What stands for a name that the reader may not see.
const HIDDEN: &str = "<hidden>";

/// Where a value stands: a code, and the name of one of its fields.
pub(crate) type Place = (&'static str, &'static str);

/// Says whether the reader may see a string.
pub(crate) type Visibility<'a> = dyn Fn(Place, &str) -> bool + 'a;

/// A value that can be stored and sent.
pub(crate) trait Field: Sized {
    fn to_json(&self) -> Value;

    fn from_json(json: &Value) -> Option<Self>;

    /// Shortens its strings and lists to fit `_bytes_left`, and subtracts what they take.
    fn fit(&mut self, _bytes_left: &mut usize) {}

    /// Replaces the strings that are not visible, at any depth.
    fn redact(&mut self, _place: Place, _is_visible: &Visibility<'_>) {}

    /// The value with strings and lists of about `bytes_max` in total.
    fn truncated(mut self, mut bytes_max: usize) -> Self {
        self.fit(&mut bytes_max);
        self
    }
}

/// The first few of some items.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct List<T> {
    pub items: Vec<T>,
    /// How many there are, including those that `items` leaves out.
    pub count: usize,
}

impl<T> List<T> {
    /// Keeps up to `limit` items, and counts the rest.
    pub fn first(limit: usize, all: impl IntoIterator<Item = T>) -> List<T> {
        let mut all = all.into_iter().fuse();
        let items = Vec::from_iter(all.by_ref().take(limit));
        List { count: items.len() + all.count(), items }
    }

    /// Keeps as many items as a sentence should list.
    pub fn abbreviated(all: impl IntoIterator<Item = T>) -> List<T> {
        List::first(ITEMS_SHOWN_MAX, all)
    }

    /// Keeps all items.
    pub fn complete(all: impl IntoIterator<Item = T>) -> List<T> {
        List::first(usize::MAX, all)
    }

    /// The list, unless it is empty.
    #[must_use]
    pub fn non_empty(self) -> Option<List<T>> {
        (self.count > 0).then_some(self)
    }
}

impl<T: Field> Field for List<T> {
    fn to_json(&self) -> Value {
        json!({"items": Vec::from_iter(self.items.iter().map(T::to_json)), "count": self.count})
    }

    fn from_json(json: &Value) -> Option<Self> {
        let items = json["items"].as_array()?.iter().map(T::from_json).collect::<Option<_>>()?;
        Some(List { items, count: usize::from_json(&json["count"])? })
    }

    fn fit(&mut self, bytes_left: &mut usize) {
        self.items.retain_mut(|item| {
            let has_room = *bytes_left > 0;
            item.fit(bytes_left);
            *bytes_left = bytes_left.saturating_sub(ITEM_BYTES);
            has_room
        });
    }

    fn redact(&mut self, place: Place, is_visible: &Visibility<'_>) {
        for item in &mut self.items {
            item.redact(place, is_visible);
        }
    }
}

impl<T: Show> Show for List<T> {
    fn show(&self, style: Style) -> String {
        let items = Vec::from_iter(self.items.iter().map(|item| item.show(style)));
        let shown = items.join(style.separator);
        match self.count.saturating_sub(items.len()) {
            0 => shown,
            more => format!("{shown}{}and {more} more", style.last_separator),
        }
    }

    fn quantity(&self) -> usize {
        self.count
    }
}

impl Field for String {
    fn to_json(&self) -> Value {
        self.as_str().into()
    }

    fn from_json(json: &Value) -> Option<Self> {
        json.as_str().map(str::to_owned)
    }

    fn fit(&mut self, bytes_left: &mut usize) {
        if self.len() > *bytes_left {
            *self = format!("{}…", &self[..self.floor_char_boundary(*bytes_left)]);
        }
        *bytes_left = bytes_left.saturating_sub(self.len());
    }

    fn redact(&mut self, place: Place, is_visible: &Visibility<'_>) {
        if !is_visible(place, self) {
            HIDDEN.clone_into(self);
        }
    }
}

impl Show for String {
    fn show(&self, style: Style) -> String {
        if style.is_name { quote(self) } else { escape(self) }.into_owned()
    }
}

impl<T: Field> Field for Box<T> {
    fn to_json(&self) -> Value {
        T::to_json(self)
    }

    fn from_json(json: &Value) -> Option<Self> {
        T::from_json(json).map(Box::new)
    }

    fn fit(&mut self, bytes_left: &mut usize) {
        T::fit(self, bytes_left);
    }

    fn redact(&mut self, place: Place, is_visible: &Visibility<'_>) {
        T::redact(self, place, is_visible);
    }
}

impl<T: Show> Show for Box<T> {
    fn show(&self, style: Style) -> String {
        T::show(self, style)
    }
}

/// A field that is added to a released code must be optional, because stored problems lack it.
impl<T: Field> Field for Option<T> {
    fn to_json(&self) -> Value {
        self.as_ref().map_or(Value::Null, T::to_json)
    }

    fn from_json(json: &Value) -> Option<Self> {
        if json.is_null() { Some(None) } else { T::from_json(json).map(Some) }
    }

    fn fit(&mut self, bytes_left: &mut usize) {
        if let Some(value) = self {
            value.fit(bytes_left);
        }
    }

    fn redact(&mut self, place: Place, is_visible: &Visibility<'_>) {
        if let Some(value) = self {
            value.redact(place, is_visible);
        }
    }
}

impl<T: Show> Show for Option<T> {
    fn show(&self, style: Style) -> String {
        self.as_ref().map(|value| value.show(style)).unwrap_or_default()
    }

    fn quantity(&self) -> usize {
        self.as_ref().map_or(0, T::quantity)
    }
}

impl Field for ErrorCode {
    fn to_json(&self) -> Value {
        self.code().into()
    }

    fn from_json(json: &Value) -> Option<Self> {
        i16::from_json(json).map(ErrorCode::from_code)
    }
}

impl Show for ErrorCode {
    fn show(&self, _: Style) -> String {
        self.message().to_owned()
    }
}

impl Field for Subject {
    fn to_json(&self) -> Value {
        json!(self)
    }

    fn from_json(json: &Value) -> Option<Self> {
        Subject::deserialize(json).ok()
    }
}

impl Show for Subject {
    fn show(&self, _: Style) -> String {
        self.title().to_owned()
    }
}

macro_rules! scalars {
    ($($scalar:ty),*) => {$(
        impl Field for $scalar {
            fn to_json(&self) -> Value {
                Value::from(*self)
            }

            fn from_json(json: &Value) -> Option<Self> {
                Self::deserialize(json).ok()
            }
        }

        impl Show for $scalar {
            fn show(&self, _: Style) -> String {
                self.to_string()
            }

            fn quantity(&self) -> usize {
                saturated(*self)
            }
        }
    )*};
}

scalars!(bool, i16, i32, i64, u64, usize);

fn saturated(number: impl TryInto<usize>) -> usize {
    number.try_into().unwrap_or(usize::MAX)
}

/// A problem or an item from a newer version, as that version has written it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UnknownCode {
    pub(super) code: String,
    json: String,
}

impl UnknownCode {
    pub(super) fn new(code: &str, json: &Value) -> UnknownCode {
        UnknownCode { code: code.to_owned(), json: json.to_string() }
    }

    pub(super) fn json(&self) -> Value {
        serde_json::from_str(&self.json).unwrap_or_default()
    }

    /// Its writer's `text` or `advice`, which is not trusted to be escaped.
    pub(super) fn sentence(&self, column: &str) -> Option<String> {
        self.json()[column].as_str().map(|sentence| escape(sentence).into_owned())
    }
}

/// The JSON object of a known code.
pub(super) fn document(code: &str, fields: Value, text: String, advice: Option<String>) -> Value {
    let mut json = json!({"code": code, "fields": fields, "text": text});
    if let Some(advice) = advice {
        json["advice"] = advice.into();
    }
    json
}

/// Declares an enum with a code for each variant, and with its conversions to text and JSON.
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
            Unknown(Box<UnknownCode>),
        }

        impl $name {
            /// Each code, with the names of its fields.
            #[cfg(test)]
            pub(super) const ALL: &[(&str, &[&str])] =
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
                let render = |fields: &Arguments<'_>| render(self.code(), column, fields, style);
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
                        $($field: Field::from_json(&fields[stringify!($field)])?),*
                    })?,)*
                    _ => return None,
                })
            }
        }

        impl Field for $name {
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
                    $(Self::$variant $({ $($field),* })? => { $($($field.fit(bytes_left);)*)? })*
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
                self.sentence("text", style).unwrap_or_else(|| escape(self.code()).into_owned())
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(&self.text(Clusters::MIRROR))
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serde::Serialize::serialize(&self.to_json(), serializer)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
                let json: Value = serde::Deserialize::deserialize(input)?;
                Self::from_json(&json).ok_or_else(|| serde::de::Error::missing_field("code"))
            }
        }
    };
}

pub(super) use codes;
