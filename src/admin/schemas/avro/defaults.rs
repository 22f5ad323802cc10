//! Checks the defaults of fields as Java's parser does, which Confluent's registry uses.
//!
//! Java checks only the kind of JSON value. It accepts any string for an enum or a fixed type.

use apache_avro::Schema;
use serde_json::Value;

use super::{MAX_DEPTH, Types, base_type};
use crate::document::describe;

const MAX_STEPS: usize = 500_000;

/// Describes the first default that does not fit its field.
pub(super) fn find_misfit(types: &Types<'_>) -> Option<String> {
    let mut named: Vec<_> = types.resolved.get_names().values().collect();
    named.sort_by_key(|schema| types.label(schema));
    let mut steps = 0;
    for schema in named {
        let Schema::Record(record) = schema else { continue };
        let definition = types.definition(&record.name);
        for (field, member) in record.fields.iter().zip(&definition.members) {
            let Some(default) = &member.default else { continue };
            // A number in quotes is allowed only if it is the whole default.
            let is_quoted_number = matches!(field.schema, Schema::Float | Schema::Double)
                && default.as_str().is_some_and(|text| text.parse::<f64>().is_ok());
            if !is_quoted_number && !fits(types, &field.schema, default, 0, &mut steps) {
                return Some(format!(
                    "field {}.{}: the default {} does not fit the field's {} type",
                    definition.full_name,
                    member.name,
                    describe(default),
                    base_type(types.resolve(&field.schema))
                ));
            }
        }
    }
    None
}

fn fits(
    types: &Types<'_>,
    schema: &Schema,
    value: &Value,
    depth: usize,
    steps: &mut usize,
) -> bool {
    *steps += 1;
    if depth > MAX_DEPTH || *steps > MAX_STEPS {
        return false;
    }
    let mut part_fits = |schema, value| fits(types, schema, value, depth + 1, steps);
    match (types.resolve(schema), value) {
        (Schema::Union(union), _) => {
            union.variants().iter().any(|variant| part_fits(variant, value))
        }
        (Schema::Array(array), Value::Array(items)) => {
            items.iter().all(|item| part_fits(&array.items, item))
        }
        (Schema::Map(map), Value::Object(entries)) => {
            entries.values().all(|entry| part_fits(&map.types, entry))
        }
        (Schema::Record(record), Value::Object(given)) => {
            let members = &types.definition(&record.name).members;
            record.fields.iter().zip(members).all(|(field, member)| {
                let value = given.get(&member.name).or(member.default.as_ref());
                value.is_some_and(|value| part_fits(&field.schema, value))
            })
        }
        (scalar, _) => match base_type(scalar) {
            "null" => value.is_null(),
            "boolean" => value.is_boolean(),
            "int" => value.as_i64().is_some_and(|number| i32::try_from(number).is_ok()),
            "long" => value.is_i64(),
            "float" | "double" => value.is_number(),
            "string" | "bytes" | "enum" | "fixed" => value.is_string(),
            _ => false,
        },
    }
}
