//! The types that a problem's fields can have.

use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::ids::TopicPartition;
use serde::Deserialize;
use serde_json::{Value, json};

use super::sentences::{Show, Style, escape, quote};
use super::subject::Subject;

/// How many items an abbreviated list has.
pub const ITEMS_SHOWN_MAX: usize = 5;

/// The bytes that an item of a list counts against a size limit, in addition to its strings.
const ITEM_BYTES: usize = 20;

/// The replacement for a name that the reader may not see.
const HIDDEN: &str = "<hidden>";

/// Identifies a field: the problem's code, and the field's name.
pub type Place = (&'static str, &'static str);

/// Says whether the reader may see a string.
pub type Visibility<'a> = dyn Fn(Place, &str) -> bool + 'a;

/// A value that can be stored and sent.
pub trait ProblemField: Sized {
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

/// A list that may be abbreviated: its first items, and the total count.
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
        let items: Vec<_> = all.by_ref().take(limit).collect();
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

impl<T: ProblemField> ProblemField for List<T> {
    fn to_json(&self) -> Value {
        let items: Vec<_> = self.items.iter().map(T::to_json).collect();
        json!({"items": items, "count": self.count})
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
        let items: Vec<_> = self.items.iter().map(|item| item.show(style)).collect();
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

impl ProblemField for String {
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

impl<T: ProblemField> ProblemField for Box<T> {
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
impl<T: ProblemField> ProblemField for Option<T> {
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

impl ProblemField for ErrorCode {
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

impl ProblemField for Subject {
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

/// All names are kept, because remedies need them. Only the sentence abbreviates them.
impl<T: ProblemField> ProblemField for Vec<T> {
    fn to_json(&self) -> Value {
        self.iter().map(T::to_json).collect()
    }

    fn from_json(json: &Value) -> Option<Self> {
        json.as_array()?.iter().map(T::from_json).collect()
    }
}

impl<T: Show + Clone> Show for Vec<T> {
    fn show(&self, style: Style) -> String {
        List::abbreviated(self.iter().cloned()).show(style)
    }

    fn quantity(&self) -> usize {
        self.len()
    }
}

impl ProblemField for TopicPartition {
    fn to_json(&self) -> Value {
        json!(self)
    }

    fn from_json(json: &Value) -> Option<Self> {
        Self::deserialize(json).ok()
    }
}

impl Show for TopicPartition {
    fn show(&self, _: Style) -> String {
        quote(&self.to_string()).into_owned()
    }
}

/// JSON has a number of milliseconds, and a sentence has a number with its unit, such as `5s`.
impl ProblemField for Duration {
    fn to_json(&self) -> Value {
        u64::try_from(self.as_millis()).unwrap_or(u64::MAX).into()
    }

    fn from_json(json: &Value) -> Option<Self> {
        json.as_u64().map(Duration::from_millis)
    }
}

impl Show for Duration {
    fn show(&self, _: Style) -> String {
        format!("{self:?}")
    }
}

macro_rules! scalars {
    ($($scalar:ty),*) => {$(
        impl ProblemField for $scalar {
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
    pub code: String,
    json: String,
}

impl UnknownCode {
    /// Keeps the whole JSON object.
    pub fn new(code: &str, json: &Value) -> UnknownCode {
        UnknownCode { code: code.to_owned(), json: json.to_string() }
    }

    /// The object as it was read.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.json).unwrap_or_default()
    }

    /// The `text` or `advice` that the newer version wrote. It is untrusted, and so is escaped
    /// again.
    pub fn sentence(&self, column: &str) -> Option<String> {
        self.json()[column].as_str().map(|sentence| escape(sentence).into_owned())
    }
}

/// The JSON object of a known code.
pub fn document(code: &str, fields: Value, text: String, advice: Option<String>) -> Value {
    let mut json = json!({"code": code, "fields": fields, "text": text});
    if let Some(advice) = advice {
        json["advice"] = advice.into();
    }
    json
}
