//! Generates `Inspect` for all messages.

use crate::emit::{field_name, line, snake, structs};
use crate::schema::{Api, Message};

/// Returns the Rust source that implements `Inspect` for every message, `Request` and `Response`.
pub fn inspect(messages: &[Message], apis: &[Api<'_>]) -> String {
    let mut out = String::new();
    let mut emit = |name: &str, body: String| {
        let function = format!("fn inspect(&self) -> Value<'_> {{ {body} }}");
        line(&mut out, &format!("impl Inspect for crate::{name} {{ {function} }}"));
    };
    for message in messages {
        for definition in structs(message) {
            let names = definition
                .fields
                .iter()
                .map(|field| snake(&field.name))
                .collect::<Vec<_>>()
                .join(" ");
            let values =
                definition.fields.iter().map(|field| format!("&self.{}", field_name(field)));
            let body = format!("fields({names:?}, &[{}])", values.collect::<Vec<_>>().join(", "));
            emit(&format!("messages::{}::{}", snake(&message.name), definition.name), body);
        }
    }
    let arms = apis.iter().map(|api| format!("Self::{}(message) => message.inspect(),", api.name));
    let body = format!("match self {{ {} }}", arms.collect::<Vec<_>>().join("\n"));
    emit("api::Request", body.clone());
    emit("api::Response", body);
    out
}
