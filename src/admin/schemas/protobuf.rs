//! Protobuf schemas, which clients register as `.proto` text or as a descriptor in base64.
//!
//! Two schemas have the same identity if they compile to the same declarations. Comments, the
//! file's name, the order of options and the way a type's name is qualified do not count. The last
//! two belong to a schema's spelling.

mod built_in;
mod compatibility;
mod declarations;
mod display;
mod linker;
mod options;
mod printer;
mod records;
#[cfg(test)]
mod tests;
mod wording;

use std::panic::{AssertUnwindSafe, catch_unwind};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::MessageDescriptor;
use serde_json::Value;

use self::display::FindMessage;
use self::linker::LinkedFile;
pub use self::linker::protobuf_imports;
use self::printer::PrintOrder;
use crate::document::SchemaDocument;
use crate::{Dependency, Error, Incompatibility, Spelling};

/// One `.proto` file, with the files that it imports.
#[derive(Debug)]
pub(crate) struct ProtobufSchema {
    file: LinkedFile,
    text: String,
    identity: String,
}

impl ProtobufSchema {
    pub(crate) fn parse(text: &str, dependencies: &[Dependency]) -> Result<Self, Error> {
        without_panic(|| Self::link(text, dependencies), Error::schema)
    }

    /// May panic in the libraries that it calls.
    fn link(text: &str, dependencies: &[Dependency]) -> Result<Self, Error> {
        let mut file = linker::link(text, dependencies)?;
        let mut identity = printer::print(&file, PrintOrder::Declared);
        let mut text = text.to_owned();
        if linker::descriptor_bytes(&text).is_some() {
            // A descriptor is stored as text, so that text is what must be valid.
            let types = file.wording.types;
            file = linker::link(&identity, dependencies)?;
            text = identity;
            identity = printer::print(&file, PrintOrder::Declared);
            file.wording.types = types;
            file.wording.is_generated = true;
        } else if text == identity {
            // Only maps and groups are unqualified here, and may have been spelled out.
            file.wording.types.retain(|_, name| name.starts_with('.'));
            file.wording.is_generated = true;
        }
        Ok(ProtobufSchema { file, text, identity })
    }

    /// Refuses an import that is unknown, although only options need it.
    pub(crate) fn check_new(&self) -> Result<(), Error> {
        self.file.unknown_import.clone().map_or(Ok(()), Err)
    }

    /// The text as it was given, or the text of the descriptor that was given.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn normalized_text(&self) -> String {
        printer::print(&self.file, PrintOrder::Sorted)
    }

    pub(crate) fn identity(&self) -> &str {
        &self.identity
    }

    pub(crate) fn spelling(&self, other: &ProtobufSchema) -> Spelling {
        self.file.wording.compare(&other.file.wording)
    }

    /// The file's descriptor in base64.
    pub(crate) fn serialized(&self) -> String {
        BASE64_STANDARD.encode(self.file.serialize())
    }

    pub(crate) fn check_reads(&self, writer: &ProtobufSchema) -> Vec<Incompatibility> {
        compatibility::check(&self.file.descriptor, &writer.file.descriptor)
    }

    /// Returns the message's indexes, followed by its data.
    pub(crate) fn encode(&self, message: Option<&str>, value: &Value) -> Result<Vec<u8>, Error> {
        let encode =
            || records::encode(&self.file.descriptor, message, value).map_err(Error::InvalidValue);
        without_panic(encode, Error::InvalidValue)
    }

    /// Finds a message in this file or its imports.
    pub(crate) fn message(&self, full_name: &str) -> Option<MessageDescriptor> {
        self.file.descriptor.parent_pool().get_message_by_name(full_name)
    }

    pub(crate) fn decode(
        &self,
        bytes: &[u8],
        find: FindMessage<'_>,
    ) -> Result<SchemaDocument, Error> {
        let decode =
            || records::decode(&self.file.descriptor, bytes, find).map_err(Error::InvalidRecord);
        without_panic(decode, Error::InvalidRecord)
    }
}

/// Whether `.proto` text may declare the message with this full name. It is much faster than
/// parsing, so it narrows down a search through a whole registry.
pub fn may_declare_message(text: &str, full_name: &str) -> bool {
    let name = full_name.rsplit('.').next();
    text.split("message")
        .skip(1)
        .any(|rest| rest.trim_start().split(is_word_boundary).next() == name)
}

fn is_word_boundary(letter: char) -> bool {
    !letter.is_ascii_alphanumeric() && letter != '_'
}

/// The library trusts that `protoc` has checked a descriptor, and panics on some that it has not.
fn without_panic<T>(
    work: impl FnOnce() -> Result<T, Error>,
    error: fn(String) -> Error,
) -> Result<T, Error> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| {
        Err(error("the Protobuf library cannot use this schema: check it with protoc".to_owned()))
    })
}
