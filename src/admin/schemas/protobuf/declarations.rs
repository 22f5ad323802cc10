//! Checks a file's declarations for what would cost the library too much stack, memory or time,
//! and sets aside the options that no file declares, which other registries accept.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    UninterpretedOption,
};
use prost_reflect::{
    DescriptorPool, FieldDescriptor, FileDescriptor, MessageDescriptor, OneofDescriptor,
};

use super::options;
use super::wording::Wording;

/// The library stores the full name of each declaration.
const FULL_NAME_BYTES_MAX: usize = 512;
/// The library compares each field with each range.
const RANGES_MAX: usize = 1000;
/// Applies to messages and to the values of options. It is the limit of `protoc` for messages.
const DEPTH_MAX: usize = 32;

// A declaration's path consists of these field numbers of `descriptor.proto`, each with an index.
pub(super) const FILE_IMPORTS: i32 = 3;
const FILE_MESSAGES: i32 = 4;
const FILE_ENUMS: i32 = 5;
const FILE_SERVICES: i32 = 6;
const FILE_EXTENSIONS: i32 = 7;
const MESSAGE_FIELDS: i32 = 2;
const MESSAGE_MESSAGES: i32 = 3;
const MESSAGE_ENUMS: i32 = 4;
const MESSAGE_RANGES: i32 = 5;
const MESSAGE_EXTENSIONS: i32 = 6;
const MESSAGE_ONEOFS: i32 = 8;
const ENUM_VALUES: i32 = 2;
const SERVICE_METHODS: i32 = 2;

/// Options by the path of the declaration that has them.
pub(super) type UndeclaredOptions = BTreeMap<Vec<i32>, Vec<UninterpretedOption>>;

/// An error in the declaration at a path.
pub(super) struct DeclarationFault {
    pub path: Vec<i32>,
    pub message: String,
}

/// Checks a file whose imports are in `pool`, and takes the undeclared options out of it.
/// A custom option also counts as undeclared unless `resolves` accepts its name.
pub(super) fn prepare(
    file: &mut FileDescriptorProto,
    pool: &DescriptorPool,
    resolves: fn(&str) -> bool,
) -> Result<(UndeclaredOptions, Wording), DeclarationFault> {
    let imports: BTreeSet<&str> = file.dependency.iter().map(String::as_str).collect();
    let imported =
        pool.all_extensions().filter(|extension| imports.contains(extension.parent_file().name()));
    let extensions = imported.map(|extension| extension.name().to_owned()).collect();
    let mut walk = Walk { extensions, options: Vec::new(), wording: Wording::default() };
    walk.file(file)?;
    let mut undeclared = UndeclaredOptions::new();
    for (place, kind, list) in walk.options {
        if list.iter().any(|option| options::depth(option) > DEPTH_MAX) {
            return Err(place.fault(format!("an option is nested over {DEPTH_MAX} deep")));
        }
        if !list.is_empty() {
            let entries = list.iter().map(options::undeclared_entry).collect();
            walk.wording.options.insert(place.full_name, entries);
        }
        let standard =
            DescriptorPool::global().get_message_by_name(&format!("google.protobuf.{kind}"));
        let is_declared = |option: &UninterpretedOption| {
            let Some(first) = option.name.first() else { return false };
            let name = first.name_part.rsplit('.').next().unwrap_or_default();
            if first.is_extension {
                return walk.extensions.contains(name) && resolves(&first.name_part);
            }
            standard.as_ref().is_some_and(|message| message.get_field_by_name(name).is_some())
        };
        undeclared
            .insert(place.path, list.extract_if(.., |option| !is_declared(option)).collect());
    }
    Ok((undeclared, walk.wording))
}

/// The messages of a file at any depth, the outer ones first.
pub(super) fn all_messages(file: &FileDescriptor) -> Vec<MessageDescriptor> {
    let mut messages: Vec<_> = file.messages().collect();
    let mut next = 0;
    while let Some(message) = messages.get(next).cloned() {
        messages.extend(message.child_messages());
        next += 1;
    }
    messages
}

/// Java clients spell a map out as a message with the option `map_entry`. The library panics if
/// such a message is malformed.
pub(super) fn check_maps(file: &FileDescriptor) -> Result<(), DeclarationFault> {
    for entry in all_messages(file).iter().filter(|message| message.is_map_entry()) {
        let has_pair = entry.fields().map(|field| field.number()).eq([1, 2])
            && entry.fields().all(|field| !field.is_list() && !field.is_map());
        if !has_pair || entry.map_entry_key_field().kind().default_value().into_map_key().is_none()
        {
            let message = format!("{} is not a valid map: use map<KEY, VALUE>", entry.full_name());
            return Err(DeclarationFault { path: entry.path().to_vec(), message });
        }
    }
    Ok(())
}

/// Where a declaration is.
#[derive(Clone)]
struct Place {
    path: Vec<i32>,
    /// Begins with a dot.
    full_name: String,
}

impl Place {
    fn child(&self, steps: &[i32], name: &str) -> Result<Place, DeclarationFault> {
        let full_name = format!("{}.{name}", self.full_name);
        let child = Place { path: [&self.path, steps].concat(), full_name };
        if child.full_name.len() > FULL_NAME_BYTES_MAX {
            Err(child.fault(format!("a full name is longer than {FULL_NAME_BYTES_MAX} bytes")))
        } else if child.path.len() > 2 * (DEPTH_MAX + 1) {
            Err(child.fault(format!("messages are nested over {DEPTH_MAX} deep")))
        } else if name.is_empty()
            || name.chars().any(|character| !character.is_alphanumeric() && character != '_')
        {
            Err(child.fault(format!("{name:?} is not a valid name")))
        } else {
            Ok(child)
        }
    }

    /// Each range has its first and its last number.
    fn check_ranges(&self, mut ranges: Vec<(i32, i32)>) -> Result<(), DeclarationFault> {
        if ranges.len() > RANGES_MAX {
            return Err(self.fault(format!("over {RANGES_MAX} ranges of numbers are reserved")));
        }
        ranges.sort_unstable();
        match ranges.windows(2).find(|pair| pair[1].0 <= pair[0].1) {
            Some(pair) => Err(self.fault(format!("the number {} is reserved twice", pair[1].0))),
            None => Ok(()),
        }
    }

    fn fault(&self, message: String) -> DeclarationFault {
        DeclarationFault { path: self.path.clone(), message }
    }
}

struct Walk<'a> {
    /// The unqualified names of the extensions that the file can see.
    extensions: BTreeSet<String>,
    /// Each list of options, with the name of the message that declares the standard ones.
    options: Vec<(Place, &'static str, &'a mut Vec<UninterpretedOption>)>,
    wording: Wording,
}

/// Collects a declaration's options. Each kind of declaration has its own type for them.
macro_rules! collect_options {
    ($walk:expr, $place:expr, $kind:literal, $declaration:expr) => {
        if let Some(options) = &mut $declaration.options {
            $walk.options.push(($place.clone(), $kind, &mut options.uninterpreted_option));
        }
    };
}

impl<'a> Walk<'a> {
    fn file(&mut self, file: &'a mut FileDescriptorProto) -> Result<(), DeclarationFault> {
        let mut place = Place { path: Vec::new(), full_name: String::new() };
        for part in file.package().split_terminator('.') {
            place = place.child(&[], part)?;
        }
        collect_options!(self, place, "FileOptions", file);
        for (index, service) in (0..).zip(&mut file.service) {
            let place = place.child(&[FILE_SERVICES, index], service.name())?;
            collect_options!(self, place, "ServiceOptions", service);
            for (index, method) in (0..).zip(&mut service.method) {
                let place = place.child(&[SERVICE_METHODS, index], method.name())?;
                let types = [method.input_type(), method.output_type()].join(" ");
                self.wording.types.insert(place.full_name.clone(), types);
                collect_options!(self, place, "MethodOptions", method);
            }
        }
        self.messages(&place, FILE_MESSAGES, &mut file.message_type)?;
        self.enums(&place, FILE_ENUMS, &mut file.enum_type)?;
        self.fields(&place, FILE_EXTENSIONS, &mut file.extension)
    }

    fn messages(
        &mut self,
        parent: &Place,
        step: i32,
        messages: &'a mut [DescriptorProto],
    ) -> Result<(), DeclarationFault> {
        for (index, message) in (0..).zip(messages) {
            let place = parent.child(&[step, index], message.name())?;
            place.check_ranges([reserved_ranges(message), extension_ranges(message)].concat())?;
            collect_options!(self, place, "MessageOptions", message);
            for (index, oneof) in (0..).zip(&mut message.oneof_decl) {
                let place = place.child(&[MESSAGE_ONEOFS, index], oneof.name())?;
                collect_options!(self, place, "OneofOptions", oneof);
            }
            for (index, range) in (0..).zip(&mut message.extension_range) {
                let place = place.child(&[MESSAGE_RANGES, index], "extensions")?;
                collect_options!(self, place, "ExtensionRangeOptions", range);
            }
            self.fields(&place, MESSAGE_FIELDS, &mut message.field)?;
            self.fields(&place, MESSAGE_EXTENSIONS, &mut message.extension)?;
            self.enums(&place, MESSAGE_ENUMS, &mut message.enum_type)?;
            self.messages(&place, MESSAGE_MESSAGES, &mut message.nested_type)?;
        }
        Ok(())
    }

    fn fields(
        &mut self,
        parent: &Place,
        step: i32,
        fields: &'a mut [FieldDescriptorProto],
    ) -> Result<(), DeclarationFault> {
        for (index, field) in (0..).zip(fields) {
            let place = parent.child(&[step, index], field.name())?;
            let type_name = field.type_name().rsplit('.').next().unwrap_or_default();
            if field.r#type() == Type::Group && type_name.to_lowercase() != field.name() {
                return Err(place.fault(format!("{} is not a valid group", field.name())));
            }
            if field.extendee.is_some() {
                self.extensions.insert(field.name().to_owned());
            }
            if field.type_name.is_some() || field.extendee.is_some() {
                let types = [field.type_name(), field.extendee()].concat();
                self.wording.types.insert(place.full_name.clone(), types);
            }
            if let Some(name) = &field.json_name {
                self.wording.json_names.insert(place.full_name.clone(), name.clone());
            }
            collect_options!(self, place, "FieldOptions", field);
        }
        Ok(())
    }

    fn enums(
        &mut self,
        parent: &Place,
        step: i32,
        enums: &'a mut [EnumDescriptorProto],
    ) -> Result<(), DeclarationFault> {
        for (index, declared) in (0..).zip(enums) {
            let place = parent.child(&[step, index], declared.name())?;
            let reserved =
                declared.reserved_range.iter().map(|range| (range.start(), range.end()));
            place.check_ranges(reserved.collect())?;
            collect_options!(self, place, "EnumOptions", declared);
            for (index, value) in (0..).zip(&mut declared.value) {
                let place = place.child(&[ENUM_VALUES, index], value.name())?;
                collect_options!(self, place, "EnumValueOptions", value);
            }
        }
        Ok(())
    }
}

/// The first and the last number of each reserved range.
pub(super) fn reserved_ranges(message: &DescriptorProto) -> Vec<(i32, i32)> {
    message
        .reserved_range
        .iter()
        .map(|range| (range.start(), range.end().saturating_sub(1)))
        .collect()
}

/// The first and the last number of each range for extensions.
pub(super) fn extension_ranges(message: &DescriptorProto) -> Vec<(i32, i32)> {
    message
        .extension_range
        .iter()
        .map(|range| (range.start(), range.end().saturating_sub(1)))
        .collect()
}

/// A field's oneof, except for the one that the compiler makes for an `optional` field.
pub(super) fn declared_oneof(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    field.containing_oneof().filter(|oneof| !oneof.is_synthetic())
}
