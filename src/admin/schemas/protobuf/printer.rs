//! Prints a file as `.proto` text, with fully qualified types and without comments.
//!
//! Records name their message by its position, so messages always keep theirs. The messages that
//! maps and groups declare implicitly have positions too.

use std::collections::{BTreeSet, VecDeque};

use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::{
    DynamicMessage, EnumDescriptor, ExtensionDescriptor, FieldDescriptor, Kind, MessageDescriptor,
    ServiceDescriptor, Syntax, Value,
};

use super::declarations::{declared_oneof, extension_ranges, reserved_ranges};
use super::linker::LinkedFile;
use super::options::{self, quote};

/// The order of imports, fields, enum values and reservations.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum PrintOrder {
    Declared,
    Sorted,
}

pub(super) fn print(file: &LinkedFile, order: PrintOrder) -> String {
    let printer = Printer { file, order };
    let descriptor = &file.descriptor;
    let syntax = if descriptor.syntax() == Syntax::Proto3 { "proto3" } else { "proto2" };
    let mut head = format!("syntax = \"{syntax}\";\n");
    if !descriptor.package_name().is_empty() {
        head += &format!("package {};\n", descriptor.package_name());
    }
    let extensions =
        descriptor.extensions().map(|extension| printer.extension(&extension)).collect();
    let mut types = printer.with_messages(extensions, descriptor.messages().collect());
    types.extend(descriptor.enums().map(|enumeration| printer.enumeration(&enumeration)));
    let services = descriptor.services().map(|service| printer.service(&service)).collect();
    let options = printer.option_lines(&descriptor.options(), &[]);
    let mut sections = vec![head, printer.imports(), options, types, services];
    sections.retain(|section| !section.is_empty());
    sections.join("\n")
}

struct Printer<'a> {
    file: &'a LinkedFile,
    order: PrintOrder,
}

/// A printed field, oneof or extension.
struct Member {
    text: String,
    /// The full names of the messages that it declares as a map or a group.
    implicit_messages: Vec<String>,
}

/// The attributes that fields and extensions have in common.
struct Field<'a> {
    proto: &'a FieldDescriptorProto,
    path: &'a [i32],
    kind: Kind,
    default: Value,
    options: DynamicMessage,
}

impl Printer<'_> {
    fn imports(&self) -> String {
        let header = &self.file.header;
        let lines = (0..).zip(&header.dependency).map(|(index, name)| {
            let public = if header.public_dependency.contains(&index) { "public " } else { "" };
            let weak = if header.weak_dependency.contains(&index) { "weak " } else { "" };
            format!("import {public}{weak}{};\n", quote(name.as_bytes()))
        });
        self.ordered(lines.collect()).concat()
    }

    /// Prints the members of a scope, with its messages between them at their positions.
    fn with_messages(
        &self,
        members: Vec<Member>,
        mut messages: VecDeque<MessageDescriptor>,
    ) -> String {
        let implicit = members.iter().flat_map(|member| &member.implicit_messages);
        let implicit: BTreeSet<&str> = implicit.map(String::as_str).collect();
        let mut until_next_implicit = |text: &mut String| {
            while let Some(message) = messages.pop_front()
                && !implicit.contains(message.full_name())
            {
                *text += &block(&format!("message {}", message.name()), &self.body(&message));
            }
        };
        let mut text = String::new();
        for member in &members {
            for _ in &member.implicit_messages {
                until_next_implicit(&mut text);
            }
            text += &member.text;
        }
        until_next_implicit(&mut text);
        text
    }

    fn body(&self, message: &MessageDescriptor) -> String {
        let proto = message.descriptor_proto();
        let mut text = self.option_lines(&message.options(), message.path());
        text += &self.reserved(reserved_ranges(proto), &proto.reserved_name);
        text += &self.ranges("extensions", extension_ranges(proto));
        let plain = message.fields().filter(|field| declared_oneof(field).is_none());
        let mut members = self.fields(plain.collect());
        let mut oneofs: Vec<_> = message.oneofs().filter(|oneof| !oneof.is_synthetic()).collect();
        if self.order == PrintOrder::Sorted {
            oneofs.sort_unstable_by_key(|oneof| oneof.fields().map(|field| field.number()).min());
        }
        // Oneofs follow the other fields, as in the text that Java clients register.
        for oneof in oneofs {
            let fields = self.fields(oneof.fields().collect());
            let mut body = self.option_lines(&oneof.options(), oneof.path());
            body.extend(fields.iter().map(|field| field.text.as_str()));
            let implicit = fields.into_iter().flat_map(|field| field.implicit_messages);
            let text = block(&format!("oneof {}", oneof.name()), &body);
            members.push(Member { text, implicit_messages: implicit.collect() });
        }
        members.extend(message.child_extensions().map(|extension| self.extension(&extension)));
        text += &self.with_messages(members, message.child_messages().collect());
        text.extend(message.child_enums().map(|enumeration| self.enumeration(&enumeration)));
        text
    }

    fn fields(&self, mut fields: Vec<FieldDescriptor>) -> Vec<Member> {
        fields.sort_unstable_by(|left, right| match self.order {
            PrintOrder::Declared => left.path().cmp(right.path()),
            PrintOrder::Sorted => left.number().cmp(&right.number()),
        });
        let members = fields.iter().map(|field| {
            self.field(&Field {
                proto: field.field_descriptor_proto(),
                path: field.path(),
                kind: field.kind(),
                default: Value::default_value_for_field(field),
                options: field.options(),
            })
        });
        members.collect()
    }

    fn extension(&self, extension: &ExtensionDescriptor) -> Member {
        let member = self.field(&Field {
            proto: extension.field_descriptor_proto(),
            path: extension.path(),
            kind: extension.kind(),
            default: Value::default_value_for_extension(extension),
            options: extension.options(),
        });
        let head = format!("extend .{}", extension.containing_message().full_name());
        Member { text: block(&head, &member.text), ..member }
    }

    fn field(&self, field: &Field) -> Member {
        let Field { proto, kind, .. } = field;
        let name = proto.name();
        let mut options = self.options(&field.options, field.path);
        if proto.default_value.is_some() {
            let literal = options::literals(&field.default, kind).concat();
            options.push(format!("default = {literal}"));
        }
        if !proto.json_name().is_empty() && proto.json_name() != camel_case(name) {
            options.push(format!("json_name = {}", quote(proto.json_name().as_bytes())));
        }
        let tail = format!("= {}{}", proto.number(), bracketed(&options));
        let is_proto2 = self.file.descriptor.syntax() == Syntax::Proto2;
        let label = match proto.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if proto.proto3_optional() => "optional ",
            Label::Optional if is_proto2 && proto.oneof_index.is_none() => "optional ",
            Label::Optional => "",
        };
        let Some(message) = self.implicit_message(field) else {
            let text = format!("{label}{} {name} {tail};\n", type_name(kind));
            return Member { text, implicit_messages: Vec::new() };
        };
        let text = if proto.r#type() == Type::Group {
            block(&format!("{label}group {} {tail}", message.name()), &self.body(message))
        } else {
            let key = type_name(&message.map_entry_key_field().kind());
            let value = type_name(&message.map_entry_value_field().kind());
            format!("map<{key}, {value}> {name} {tail};\n")
        };
        Member { text, implicit_messages: vec![message.full_name().to_owned()] }
    }

    /// The message of a map or a group. It must be declared beside the field and be named after
    /// it, which also keeps a forged group from containing itself.
    fn implicit_message<'a>(&self, field: &'a Field) -> Option<&'a MessageDescriptor> {
        let message = field.kind.as_message()?;
        let scope = |path: &'a [i32]| path.split_last_chunk::<2>().map(|(scope, _)| scope);
        let is_sibling = message.parent_file() == self.file.descriptor
            && scope(message.path()) == scope(field.path);
        let name = field.proto.name();
        let is_group =
            field.proto.r#type() == Type::Group && message.name().to_lowercase() == name;
        let is_map = message.is_map_entry()
            && field.proto.label() == Label::Repeated
            && field.proto.r#type() != Type::Group
            && message.name() == camel_case(&format!("_{name}_entry"));
        (is_sibling && (is_group || is_map)).then_some(message)
    }

    fn enumeration(&self, declared: &EnumDescriptor) -> String {
        let mut body = self.option_lines(&declared.options(), declared.path());
        let ranges = declared.reserved_ranges().map(|range| range.into_inner()).collect();
        body += &self.reserved(ranges, &declared.enum_descriptor_proto().reserved_name);
        let mut values: Vec<_> = declared.values().collect();
        values.sort_unstable_by_key(|value| {
            // The first value is the default, so it stays first.
            let position = value.path().last().copied();
            let is_sorted = self.order == PrintOrder::Sorted && position != Some(0);
            (is_sorted.then(|| value.number()), position)
        });
        for value in values {
            let options = bracketed(&self.options(&value.options(), value.path()));
            body += &format!("{} = {}{options};\n", value.name(), value.number());
        }
        block(&format!("enum {}", declared.name()), &body)
    }

    fn service(&self, service: &ServiceDescriptor) -> String {
        let mut body = self.option_lines(&service.options(), service.path());
        let argument = |is_stream, message: MessageDescriptor| {
            format!("({}.{})", if is_stream { "stream " } else { "" }, message.full_name())
        };
        for method in service.methods() {
            let input = argument(method.is_client_streaming(), method.input());
            let output = argument(method.is_server_streaming(), method.output());
            let head = format!("rpc {} {input} returns {output}", method.name());
            body += &block(&head, &self.option_lines(&method.options(), method.path()));
        }
        block(&format!("service {}", service.name()), &body)
    }

    fn reserved(&self, ranges: Vec<(i32, i32)>, names: &[String]) -> String {
        let names = names.iter().map(|name| format!("reserved {};\n", quote(name.as_bytes())));
        self.ranges("reserved", ranges) + &self.ordered(names.collect()).concat()
    }

    fn ranges(&self, keyword: &str, ranges: Vec<(i32, i32)>) -> String {
        let lines = self.ordered(ranges).into_iter().map(|(first, last)| {
            let end = if first == last { String::new() } else { format!(" to {last}") };
            format!("{keyword} {first}{end};\n")
        });
        lines.collect()
    }

    fn ordered<T: Ord>(&self, mut items: Vec<T>) -> Vec<T> {
        if self.order == PrintOrder::Sorted {
            items.sort_unstable();
        }
        items
    }

    fn options(&self, declared: &DynamicMessage, path: &[i32]) -> Vec<String> {
        options::print(declared, self.file.undeclared_options.get(path).map_or(&[], Vec::as_slice))
    }

    fn option_lines(&self, declared: &DynamicMessage, path: &[i32]) -> String {
        self.options(declared, path).iter().map(|option| format!("option {option};\n")).collect()
    }
}

fn block(head: &str, body: &str) -> String {
    if body.is_empty() {
        return format!("{head} {{}}\n");
    }
    let indented: String = body.lines().flat_map(|line| ["  ", line, "\n"]).collect();
    format!("{head} {{\n{indented}}}\n")
}

fn bracketed(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) }
}

fn type_name(kind: &Kind) -> String {
    let dot = if matches!(kind, Kind::Message(_) | Kind::Enum(_)) { "." } else { "" };
    format!("{dot}{kind:?}")
}

/// A field's default name in JSON.
fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut text = words.next().unwrap_or_default().to_owned();
    for mut letters in words.map(str::chars) {
        text.extend(letters.next().map(|letter| letter.to_ascii_uppercase()));
        text.extend(letters);
    }
    text
}
