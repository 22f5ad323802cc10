//! Lets a message use a struct of another one, so that related APIs share a Rust type. A table
//! names such a struct with its module, as in `stop_mirror_topics_request::StopMirrorTopic`.

use crate::emit::{snake, structs};
use crate::schema::{CommonStruct, Message};

/// Adds the structs that each message imports to its own, so that their marks apply to it.
///
/// # Panics
///
/// If a struct does not exist, or is not encoded alike in all versions of the importing message.
pub fn resolve(messages: &mut [Message]) {
    for index in 0..messages.len() {
        let message = &messages[index];
        let imported: Vec<CommonStruct> = structs(message)
            .iter()
            .flat_map(|own| own.fields)
            .filter_map(|field| import(messages, message, field.kind.struct_name()?))
            .collect();
        messages[index].structs.extend(imported);
    }
}

/// `None` if `path` names one of the importer's own structs.
fn import(messages: &[Message], importer: &Message, path: &str) -> Option<CommonStruct> {
    let (module, name) = path.split_once("::")?;
    let versions = importer.versions;
    let found = messages
        .iter()
        .filter(|owner| snake(&owner.name) == module && owner.flexible == importer.flexible)
        .flat_map(structs)
        .find(|found| found.name == name && found.versions.intersect(versions) == versions)
        .unwrap_or_else(|| panic!("{}: there is no {path} in versions {versions}", importer.name));
    Some(CommonStruct { name: path.to_owned(), versions, fields: found.fields.to_vec() })
}
