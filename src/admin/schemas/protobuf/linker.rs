//! Parses a file and its imports, and resolves the names in them. Imports come from the schema's
//! references and from the built-in files, never from the disk.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::prost::{DecodeError, Message};
use prost_reflect::prost_types::{FileDescriptorProto, SourceCodeInfo};
use prost_reflect::{DescriptorPool, DynamicMessage, FileDescriptor, ReflectMessage};

use super::declarations::{self, DeclarationFault, UndeclaredOptions};
use super::wording::Wording;
use super::{built_in, options};
use crate::{Dependency, Error};

/// The name that Confluent's registry gives to every schema's own file.
const ROOT_NAME: &str = "default";
const IMPORT_DEPTH_MAX: usize = 64;
/// In a debug build, the lexer takes a stack frame for each such byte of a comment or a string.
const LINE_NON_ASCII_BYTES_MAX: usize = 3000;

/// Which custom options each attempt resolves. They do not affect records, and Confluent's
/// registry stores some that `protoc` refuses. Its own are kept if possible, because clients need
/// the tags in them.
const OPTION_FILTERS: [fn(&str) -> bool; 3] =
    [|_| true, |name| name.trim_start_matches('.').starts_with("confluent."), |_| false];

/// A file whose names are resolved.
#[derive(Debug)]
pub(super) struct LinkedFile {
    /// Its imports are all the files that it can see, rather than those that it declares.
    pub descriptor: FileDescriptor,
    /// Has only the name, and the imports as they were declared.
    pub header: FileDescriptorProto,
    pub undeclared_options: UndeclaredOptions,
    pub wording: Wording,
    /// The first import that was not found, here or in another file. No field needs it.
    pub unknown_import: Option<Error>,
}

impl LinkedFile {
    /// The descriptor as clients expect it.
    pub fn serialize(&self) -> Vec<u8> {
        with_header(&self.descriptor.encode_to_vec(), &self.header)
            .expect("the library decodes a descriptor that it has encoded")
    }
}

/// The descriptor, if that is what a schema is. No `.proto` text is valid base64.
pub(super) fn descriptor_bytes(schema: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(schema.split_ascii_whitespace().collect::<String>()).ok()
}

/// The files that a Protobuf schema imports, except those that every registry has built in. A
/// schema that cannot be parsed has none.
pub fn protobuf_imports(schema: &str) -> Vec<String> {
    let source = super::without_panic(|| Source::parse(schema), Error::schema);
    let mut imports = source.map(|source| source.file.dependency).unwrap_or_default();
    imports.retain(|name| {
        DescriptorPool::global().get_file_by_name(name).is_none() && built_in::text(name).is_none()
    });
    imports
}

/// Compiles a schema, which is text or a descriptor.
pub(super) fn link(schema: &str, dependencies: &[Dependency]) -> Result<LinkedFile, Error> {
    if schema.trim().is_empty() {
        return Err(Error::schema("the schema is empty"));
    }
    if dependencies.iter().any(|dependency| dependency.name == ROOT_NAME) {
        return Err(Error::schema(format!("a reference must not be named \"{ROOT_NAME}\"")));
    }
    let mut linker = Linker {
        pool: DescriptorPool::new(),
        references: dependencies
            .iter()
            .map(|dependency| (dependency.name.as_str(), dependency.text.as_str()))
            .collect(),
        exports: BTreeMap::new(),
        unknown_import: None,
    };
    let linked = linker.add(ROOT_NAME, Source::parse(schema)?, 0);
    match linked {
        Ok(file) => Ok(LinkedFile { unknown_import: linker.unknown_import, ..file }),
        // The missing file is the likely cause of any other fault.
        Err(error) => Err(linker.unknown_import.unwrap_or(error)),
    }
}

struct Linker<'a> {
    pool: DescriptorPool,
    /// The references that no file has imported yet.
    references: BTreeMap<&'a str, &'a str>,
    /// The files that become visible by importing a file. The library's own search follows public
    /// imports for one step only, and never ends if they form a cycle.
    exports: BTreeMap<String, BTreeSet<String>>,
    /// Confluent's registry stores a schema without the files that only its options need.
    unknown_import: Option<Error>,
}

impl Linker<'_> {
    fn add(&mut self, name: &str, source: Source, depth: usize) -> Result<LinkedFile, Error> {
        let Source { mut file, bytes } = source;
        // With the locations, the library takes quadratic time.
        let locations = file.source_code_info.take().unwrap_or_default();
        let header = FileDescriptorProto {
            name: Some(name.to_owned()),
            dependency: std::mem::take(&mut file.dependency),
            public_dependency: std::mem::take(&mut file.public_dependency),
            weak_dependency: std::mem::take(&mut file.weak_dependency),
            ..FileDescriptorProto::default()
        };
        file.name = Some(name.to_owned());
        file.dependency = self.add_imports(&header, &locations, depth)?;
        let [all, fewer @ ..] = OPTION_FILTERS;
        let mut outcome = self.resolve(file.clone(), bytes.as_deref(), all);
        for filter in fewer {
            outcome = outcome.or_else(|_| self.resolve(file.clone(), bytes.as_deref(), filter));
        }
        let (undeclared_options, wording) = outcome.map_err(|fault| locate(fault, &locations))?;
        let descriptor = self.pool.get_file_by_name(name).expect("the file was just added");
        declarations::check_maps(&descriptor).map_err(|error| locate(error, &locations))?;
        Ok(LinkedFile { descriptor, header, undeclared_options, wording, unknown_import: None })
    }

    /// Adds a file whose imports are in the pool. A failure leaves the pool as it was.
    fn resolve(
        &mut self,
        mut file: FileDescriptorProto,
        bytes: Option<&[u8]>,
        filter: fn(&str) -> bool,
    ) -> Result<(UndeclaredOptions, Wording), DeclarationFault> {
        let prepared = declarations::prepare(&mut file, &self.pool, filter)?;
        let added = match bytes {
            Some(bytes) => {
                let FileDescriptorProto { name, dependency, .. } = file;
                let visible = FileDescriptorProto { name, dependency, ..Default::default() };
                let bytes = with_header(bytes, &visible).map_err(|error| DeclarationFault {
                    path: Vec::new(),
                    message: error.to_string(),
                })?;
                self.pool.decode_file_descriptor_proto(bytes.as_slice())
            }
            None => self.pool.add_file_descriptor_proto(file),
        };
        added.map(|()| prepared).map_err(|error| {
            let path = error.path().unwrap_or_default().to_vec();
            DeclarationFault { path, message: error.to_string().replace('\'', "\"") }
        })
    }

    /// Adds what a file imports, and returns the files that it can see.
    fn add_imports(
        &mut self,
        header: &FileDescriptorProto,
        locations: &SourceCodeInfo,
        depth: usize,
    ) -> Result<Vec<String>, Error> {
        let mut visible = BTreeSet::new();
        let mut exported = BTreeSet::from([header.name().to_owned()]);
        let mut seen = BTreeSet::new();
        let mut missing = Vec::new();
        let error = |index, message| {
            locate(
                DeclarationFault { path: vec![declarations::FILE_IMPORTS, index], message },
                locations,
            )
        };
        for (index, name) in (0..).zip(&header.dependency) {
            if !seen.insert(name) {
                return Err(error(index, format!("\"{name}\" is imported twice")));
            }
            let Some(files) = self.import(name, depth)? else {
                missing.push((index, name));
                continue;
            };
            if header.public_dependency.contains(&index) {
                exported.extend(files.iter().cloned());
            }
            visible.extend(files);
        }
        for (index, name) in missing {
            // Karapace stores references whose names differ from the imports that they stand for.
            let Some(unused) = self.references.keys().next().copied() else {
                let advice = "register that file, and add a reference with this name";
                let fault = error(index, format!("the import \"{name}\" is unknown: {advice}"));
                let fault = if depth == 0 { fault } else { in_file(header.name(), &fault) };
                self.unknown_import.get_or_insert(fault);
                continue;
            };
            visible.extend(self.import(unused, depth)?.unwrap_or_default());
        }
        self.exports.insert(header.name().to_owned(), exported);
        Ok(visible.into_iter().collect())
    }

    /// Returns the files that the import makes visible, or `None` if there is no such file.
    fn import(&mut self, name: &str, depth: usize) -> Result<Option<BTreeSet<String>>, Error> {
        if depth >= IMPORT_DEPTH_MAX {
            return Err(Error::schema(format!("imports are nested over {IMPORT_DEPTH_MAX} deep")));
        }
        if !self.exports.contains_key(name) {
            let Some(source) = self.take_source(name) else { return Ok(None) };
            source
                .and_then(|source| self.add(name, source, depth + 1))
                .map_err(|error| in_file(name, &error))?;
        }
        Ok(self.exports.get(name).cloned())
    }

    fn take_source(&mut self, name: &str) -> Option<Result<Source, Error>> {
        let reference = self.references.remove(name);
        // The library's conversion to JSON relies on its own version of the well-known types.
        if let Some(known) = DescriptorPool::global().get_file_by_name(name) {
            return Some(Ok(Source { file: known.file_descriptor_proto().clone(), bytes: None }));
        }
        reference.map(Source::parse).or_else(|| Some(Source::parse(&built_in::text(name)?)))
    }
}

fn in_file(name: &str, error: &Error) -> Error {
    Error::schema(format!("in \"{name}\": {error}"))
}

/// A file whose names are not resolved yet.
struct Source {
    file: FileDescriptorProto,
    /// The descriptor, if one was given. Only its bytes have the custom options.
    bytes: Option<Vec<u8>>,
}

impl Source {
    fn parse(schema: &str) -> Result<Source, Error> {
        let Some(bytes) = descriptor_bytes(schema) else {
            return Ok(Source { file: parse_text(schema)?, bytes: None });
        };
        let decoded = FileDescriptorProto::decode(bytes.as_slice()).ok();
        let Some(file) = decoded.filter(|options| options.encoded_len() > 0) else {
            return Err(Error::schema("expected .proto text, or a file's descriptor in base64"));
        };
        if file.syntax() == "editions" {
            return Err(Error::schema(NO_EDITIONS));
        }
        Ok(Source { file, bytes: Some(bytes) })
    }
}

const NO_EDITIONS: &str = "Protobuf editions are not supported: use syntax = \"proto3\"";
const INVALID_IMPORT: &str = "the path of an import must be relative, without backslashes, \
                              repeated slashes, or the parts \".\" and \"..\"";

fn parse_text(text: &str) -> Result<FileDescriptorProto, Error> {
    // Protobuf's grammar allows the mark, and clients send it inside their JSON strings.
    let text = text.trim_start_matches('\u{feff}');
    if let Some(index) = text.lines().position(|line| {
        line.bytes().filter(|byte| !byte.is_ascii()).count() > LINE_NON_ASCII_BYTES_MAX
    }) {
        let message =
            format!("a line has over {LINE_NON_ASCII_BYTES_MAX} non-ASCII bytes: split it");
        return Err(Error::InvalidSchema { message, line: Some(index + 1) });
    }

    let mut text = text.to_owned();
    let parsed = protox_parse::parse(ROOT_NAME, &text).or_else(|_| {
        text = options::wrap_lists(&text);
        protox_parse::parse(ROOT_NAME, &text)
    });

    parsed.map_err(|error| {
        let parts = error.span().and_then(|span| text.split_at_checked(span.start));
        let (before, after) = parts.unwrap_or((text.trim_end(), ""));
        let is_edition = after.split([' ', '=']).next() == Some("edition");
        let message = match error.to_string() {
            _ if is_edition => NO_EDITIONS.to_owned(),
            // The library gives a bad import the message that belongs to another mistake.
            text if text == "invalid group name" && after.starts_with(['"', '\'']) => {
                INVALID_IMPORT.to_owned()
            }
            text => text,
        };
        Error::InvalidSchema { message, line: Some(before.matches('\n').count() + 1) }
    })
}

/// Replaces the name and the imports in a descriptor, and keeps its custom options.
fn with_header(bytes: &[u8], header: &FileDescriptorProto) -> Result<Vec<u8>, DecodeError> {
    let mut file = DynamicMessage::decode(header.descriptor(), bytes)?;
    for field in ["dependency", "public_dependency", "weak_dependency", "source_code_info"] {
        file.clear_field_by_name(field);
    }
    file.merge(header.encode_to_vec().as_slice())?;
    Ok(file.encode_to_vec())
}

/// Adds the line of the innermost declaration that contains the fault.
fn locate(fault: DeclarationFault, locations: &SourceCodeInfo) -> Error {
    let around =
        locations.location.iter().filter(|location| fault.path.starts_with(&location.path));
    let innermost = around
        .filter(|location| !location.path.is_empty())
        .max_by_key(|location| location.path.len());
    let index = innermost.and_then(|location| usize::try_from(*location.span.first()?).ok());
    Error::InvalidSchema { message: fault.message, line: index.map(|index| index + 1) }
}
