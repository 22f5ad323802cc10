//! Decides whether one Avro schema reads another, by the specification's schema resolution.
//!
//! `apache-avro` judges the unnamed scalar types. It cannot judge named ones, because it neither
//! follows a reference to a type's definition nor considers the aliases of types.

use std::collections::{BTreeSet, HashSet, VecDeque};
use std::{iter, ptr, slice};

use apache_avro::Schema;
use apache_avro::schema::{EnumSchema, RecordSchema};
use apache_avro::schema_compatibility::{Compatibility, SchemaCompatibility};

use super::encode::AvroEncoder;
use super::{Types, base_type, fixed_size, split_name};
use crate::Incompatibility;

const MAX_STEPS: usize = 500_000;
const MAX_PROBLEMS: usize = 20;

struct Comparison<'a> {
    reader: &'a Types<'a>,
    writer: &'a Types<'a>,
    /// The reader's and the writer's types that are still to be compared. A queue needs no stack,
    /// however long a chain of references is.
    pending: VecDeque<(&'a Schema, &'a Schema, Place<'a>)>,
    compared: HashSet<(*const Schema, *const Schema)>,
    /// Tries the reader's defaults, with one budget for all of them.
    encoder: AvroEncoder<'a>,
    problems: Vec<Incompatibility>,
    steps: usize,
}

/// The names of the enclosing record and field, if there are any.
type Place<'a> = Option<(&'a str, &'a str)>;

pub(super) fn check<'a>(reader: &'a Types<'a>, writer: &'a Types<'a>) -> Vec<Incompatibility> {
    let mut comparison = Comparison {
        reader,
        writer,
        pending: VecDeque::from([(reader.root, writer.root, None)]),
        compared: HashSet::new(),
        encoder: AvroEncoder::new(reader),
        problems: Vec::new(),
        steps: 0,
    };
    while let Some((read, written, place)) = comparison.pending.pop_front() {
        for written in branches(written) {
            if comparison.steps > MAX_STEPS {
                return vec![Incompatibility::too_complex()];
            }
            let written = writer.resolve(written);
            match comparison.matching_branch(read, written) {
                Some(read) => comparison.contents(read, written, place),
                None => comparison.report_mismatch(read, written, place),
            }
            if comparison.encoder.spend(0).is_err() {
                return vec![Incompatibility::too_complex()];
            }
        }
    }
    comparison.problems
}

impl<'a> Comparison<'a> {
    /// Prefers the same full name, because branches may differ only in their namespaces.
    fn matching_branch(&mut self, read: &'a Schema, written: &Schema) -> Option<&'a Schema> {
        let mut first = None;
        self.steps += 1;
        for branch in branches(read) {
            self.steps += 1;
            let branch = self.reader.resolve(branch);
            if self.matches(branch, written) {
                if self.reader.label(branch) == self.writer.label(written) {
                    return Some(branch);
                }
                first = first.or(Some(branch));
            }
        }
        first
    }

    fn matches(&mut self, read: &Schema, written: &Schema) -> bool {
        if base_type(read) != base_type(written) {
            return is_unnamed_scalar(read)
                && is_unnamed_scalar(written)
                && matches!(
                    SchemaCompatibility::can_read(written, read),
                    Ok(Compatibility::Full)
                );
        }
        let Some(name) = read.name() else {
            return true;
        };
        let definition = self.reader.definition(name);
        let written_name = self.writer.label(written);
        self.steps += definition.aliases.len();
        split_name(&definition.full_name).1 == split_name(written_name).1
            || definition.aliases.iter().any(|alias| alias == written_name)
    }

    fn contents(&mut self, read: &'a Schema, written: &'a Schema, place: Place<'a>) {
        if !self.compared.insert((ptr::from_ref(read), ptr::from_ref(written))) {
            return;
        }
        if let (Some(read), Some(written)) = (fixed_size(read), fixed_size(written))
            && read != written
        {
            let problem = format!("the reader expects {read} bytes, but the writer has {written}");
            self.report(place, problem);
        }
        if let (Some(read), Some(written)) = (logical_type(read), logical_type(written))
            && read != written
        {
            self.report(
                place,
                format!("the reader's {read} would misread the writer's {written}"),
            );
        }
        match (read, written) {
            (Schema::Record(read), Schema::Record(written)) => self.fields(read, written),
            (Schema::Enum(read), Schema::Enum(written)) if read.default.is_none() => {
                self.symbols(read, written, place)
            }
            (Schema::Array(read), Schema::Array(written)) => {
                self.pending.push_back((&read.items, &written.items, place))
            }
            (Schema::Map(read), Schema::Map(written)) => {
                self.pending.push_back((&read.types, &written.types, place))
            }
            (Schema::Decimal(read), Schema::Decimal(written))
                if read.scale != written.scale || read.precision < written.precision =>
            {
                let problem = format!(
                    "the reader's decimal({}, {}) cannot read the writer's decimal({}, {})",
                    read.precision, read.scale, written.precision, written.scale
                );
                self.report(place, problem);
            }
            _ => {}
        }
    }

    fn fields(&mut self, read: &'a RecordSchema, written: &'a RecordSchema) {
        let record = self.reader.definition(&read.name);
        let positions = &self.writer.definition(&written.name).positions;
        for (field, member) in read.fields.iter().zip(&record.members) {
            self.steps += 1 + member.aliases.len();
            let place = Some((split_name(&record.full_name).1, &*member.name));
            let names =
                iter::once(&member.name).chain(member.aliases.iter().collect::<BTreeSet<_>>());
            let mut matches = names.filter_map(|name| positions.get(name));
            if let Some(position) = matches.next() {
                if matches.next().is_some() {
                    let problem = "more than one of this field's name and aliases match a field \
                                   of the writer";
                    self.report(place, problem.to_owned());
                }
                let written = &written.fields[*position].schema;
                self.pending.push_back((&field.schema, written, place));
            } else if member.default.is_none() {
                let problem = "the writer lacks this field, so the reader needs a default for it";
                self.report(place, problem.to_owned());
            } else if self.encoder.default(&field.schema, member).is_err() {
                let problem = "the writer lacks this field, and the reader's default does not \
                               fit the field's type";
                self.report(place, problem.to_owned());
            }
        }
    }

    fn symbols(&mut self, read: &EnumSchema, written: &EnumSchema, place: Place<'a>) {
        let read = self.reader.definition(&read.name);
        for symbol in &self.writer.definition(&written.name).members {
            self.steps += 1;
            if !read.positions.contains_key(&symbol.name) {
                let problem = format!(
                    "the reader's enum {} has neither the symbol {} nor a default",
                    read.full_name, symbol.name
                );
                self.report(place, problem);
            }
        }
    }

    fn report_mismatch(&mut self, read: &'a Schema, written: &Schema, place: Place<'a>) {
        let read = self.reader.resolve(read);
        let mut problem = format!(
            "the reader's {} cannot read the writer's {}",
            describe(self.reader, read),
            describe(self.writer, written)
        );
        if base_type(read) == base_type(written) {
            problem += "; a renamed type needs the other name among its aliases";
        }
        self.report(place, problem);
    }

    fn report(&mut self, place: Place<'_>, problem: String) {
        if self.problems.len() < MAX_PROBLEMS {
            self.problems.push(Incompatibility::Breaking(match place {
                Some((record, field)) => format!("field {record}.{field}: {problem}"),
                None => problem,
            }));
        }
    }
}

/// Any other type is like a union with one branch.
fn branches(schema: &Schema) -> &[Schema] {
    if let Schema::Union(union) = schema { union.variants() } else { slice::from_ref(schema) }
}

fn is_unnamed_scalar(schema: &Schema) -> bool {
    schema.name().is_none() && !matches!(schema, Schema::Array(_) | Schema::Map(_))
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the other types are not logical")]
fn logical_type(schema: &Schema) -> Option<&'static str> {
    Some(match schema {
        Schema::Date => "date",
        Schema::TimeMillis => "time-millis",
        Schema::TimeMicros => "time-micros",
        Schema::TimestampMillis => "timestamp-millis",
        Schema::TimestampMicros => "timestamp-micros",
        Schema::TimestampNanos => "timestamp-nanos",
        Schema::LocalTimestampMillis => "local-timestamp-millis",
        Schema::LocalTimestampMicros => "local-timestamp-micros",
        Schema::LocalTimestampNanos => "local-timestamp-nanos",
        Schema::Decimal(_) => "decimal",
        Schema::BigDecimal => "big-decimal",
        Schema::Duration(_) => "duration",
        Schema::Uuid(_) => "uuid",
        _ => return None,
    })
}

fn describe(types: &Types<'_>, schema: &Schema) -> String {
    match schema.name() {
        Some(_) => format!("{} {}", base_type(schema), types.label(schema)),
        None => base_type(schema).to_owned(),
    }
}
