//! Whether one Protobuf schema reads the records of another, by the rules of Confluent's registry.
//! Messages are matched by their names within their packages, and fields by number. Any change to
//! an enum is compatible.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use prost_reflect::{Cardinality, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};

use super::declarations::declared_oneof;
use crate::Incompatibility;

pub(super) fn check(reader: &FileDescriptor, writer: &FileDescriptor) -> Vec<Incompatibility> {
    let read = reader.package_name();
    let written = writer.package_name();
    if read != written {
        let problem =
            format!("the reader's package is \"{read}\", but the writer's is \"{written}\"");
        return vec![Incompatibility::Breaking(problem)];
    }
    let mut check = Check { pending: VecDeque::new(), found: Vec::new() };
    check.messages(reader.messages(), writer.messages());
    let mut compared = BTreeSet::new();
    while let Some((read, written)) = check.pending.pop_front() {
        if compared.insert([read.full_name(), written.full_name()].join(" ")) {
            check.messages(read.child_messages(), written.child_messages());
            check.fields(&read, &written);
            check.oneofs(&read, &written);
            check.extensions(&read, &written);
        }
    }
    check.found
}

struct Check {
    /// The reader's and the writer's messages that are still to be compared.
    pending: VecDeque<(MessageDescriptor, MessageDescriptor)>,
    found: Vec<Incompatibility>,
}

impl Check {
    fn messages(
        &mut self,
        reader: impl Iterator<Item = MessageDescriptor>,
        writer: impl Iterator<Item = MessageDescriptor>,
    ) {
        let mut by_name: BTreeMap<_, _> =
            reader.map(|read| (read.name().to_owned(), read)).collect();
        for written in writer.filter(|written| !written.is_map_entry()) {
            match by_name.remove(written.name()) {
                Some(read) => self.pending.push_back((read, written)),
                None => self.breaking(written.full_name(), "the reader lacks this message"),
            }
        }
    }

    fn fields(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        for read in reader.fields() {
            let written = writer.get_field(read.number());
            if read.is_required() && !written.as_ref().is_some_and(FieldDescriptor::is_required) {
                let problem = "the reader requires this field, but the writer does not";
                self.breaking(read.full_name(), problem);
            } else if let Some(written) = written {
                self.field(&read, &written);
            }
        }
        for written in writer.fields().filter(FieldDescriptor::is_required) {
            if reader.get_field(written.number()).is_none() {
                self.breaking(written.full_name(), "the reader lacks this required field");
            }
        }
    }

    fn field(&mut self, read: &FieldDescriptor, written: &FieldDescriptor) {
        let is_compatible = match (read.kind(), written.kind()) {
            (Kind::Message(reader), Kind::Message(writer)) => {
                let is_same = local_name(&reader) == local_name(&writer)
                    || (read.is_map() && written.is_map());
                if is_same {
                    self.pending.push_back((reader, writer));
                }
                is_same && read.is_group() == written.is_group()
            }
            (Kind::String | Kind::Bytes, Kind::String | Kind::Bytes) => true,
            // Repeated numbers may be packed, which a single field cannot read. A list can read a
            // single number, but Confluent refuses that too if the number was `optional`.
            (reader, writer) => {
                let becomes_list = read.is_list() && !written.supports_presence();
                encoding(reader) == encoding(writer)
                    && (becomes_list || read.cardinality() == written.cardinality())
            }
        };
        if !is_compatible {
            let problem = format!(
                "field {} is {} for the reader, but {} for the writer",
                read.number(),
                describe(read),
                describe(written)
            );
            self.breaking(read.full_name(), &problem);
        }
    }

    fn oneofs(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        let mut names = BTreeSet::new();
        for oneof in reader.oneofs().filter(|oneof| !oneof.is_synthetic()) {
            names.insert(oneof.name().to_owned());
            let mut written = oneof.fields().filter_map(|field| writer.get_field(field.number()));
            let Some(first) = written.next() else { continue };
            let origin = declared_oneof(&first);
            if let Some(other) =
                written.find(|field| origin.is_none() || declared_oneof(field) != origin)
            {
                let problem = format!(
                    "the writer can set both {} and {}, but the reader's oneof keeps only one",
                    first.name(),
                    other.name()
                );
                self.breaking(oneof.full_name(), &problem);
            }
        }
        for oneof in writer.oneofs().filter(|oneof| names.contains(oneof.name())) {
            for written in oneof.fields() {
                let read =
                    reader.get_field(written.number()).and_then(|field| declared_oneof(&field));
                if read.is_none_or(|read| read.name() != oneof.name()) {
                    let problem = format!("the reader's oneof {} lacks this field", oneof.name());
                    self.breaking(written.full_name(), &problem);
                }
            }
        }
    }

    /// Extensions may be added and removed. There is no rule for one that changes.
    fn extensions(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        let mut changed: Vec<_> = reader
            .extensions()
            .filter(|extension| writer.get_field(extension.number()).is_some())
            .collect();
        let by_number: BTreeMap<_, _> =
            reader.extensions().map(|extension| (extension.number(), extension)).collect();
        for written in writer.extensions() {
            let read = by_number.get(&written.number());
            if reader.get_field(written.number()).is_some()
                || read.is_some_and(|read| shape(read) != shape(&written))
            {
                changed.push(written);
            } else if let (Some(Kind::Message(read)), Kind::Message(written)) =
                (read.map(|field| field.kind()), written.kind())
            {
                self.pending.push_back((read, written));
            }
        }
        for extension in changed {
            let problem = "there is no rule for a change to an extension";
            let path = extension.full_name();
            self.found.push(Incompatibility::CannotJudge(format!("{path}: {problem}")));
        }
    }

    fn breaking(&mut self, path: &str, problem: &str) {
        self.found.push(Incompatibility::Breaking(format!("{path}: {problem}")));
    }
}

/// The parts that must be equal in the reader's and the writer's declaration of an extension.
fn shape(
    extension: &prost_reflect::ExtensionDescriptor,
) -> (String, prost_reflect::Cardinality, bool) {
    (format!("{:?}", extension.kind()), extension.cardinality(), extension.is_group())
}

/// A message's full name without its package.
fn local_name(message: &MessageDescriptor) -> &str {
    message.full_name()[message.package_name().len()..].trim_start_matches('.')
}

/// One type that stands for all those with the same encoding.
fn encoding(kind: Kind) -> Kind {
    match kind {
        Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => {
            Kind::Int64
        }
        Kind::Sint32 | Kind::Sint64 => Kind::Sint64,
        Kind::Fixed32 | Kind::Sfixed32 => Kind::Fixed32,
        Kind::Fixed64 | Kind::Sfixed64 => Kind::Fixed64,
        Kind::String | Kind::Bytes => Kind::Bytes,
        Kind::Float | Kind::Double | Kind::Message(_) => kind,
    }
}

fn describe(field: &FieldDescriptor) -> String {
    let label = match field.cardinality() {
        Cardinality::Repeated if field.is_map() => return "a map".to_owned(),
        Cardinality::Repeated => "repeated ",
        Cardinality::Required => "required ",
        Cardinality::Optional => "",
    };
    format!("{label}{}{:?}", if field.is_group() { "group " } else { "" }, field.kind())
}
