//! Interprets the marks in the schema tables, and rejects an API that lacks one. The crate's
//! `items.rs` explains what they mean.

use crate::schema::{Api, Field, Mark, Message, RefusalSource, Type};

/// A field of a request whose name or type ends like this, in either number, must have a mark.
const ITEM_WORDS: [&str; 14] = [
    "topic",
    "topicname",
    "topicid",
    "topicdata",
    "partition",
    "partitionindex",
    "partitionindexe",
    "partitionid",
    "partitiondata",
    "group",
    "groupid",
    "transactionalid",
    "mirrorname",
    "resource",
];

impl Field {
    pub fn is_list(&self) -> bool {
        matches!(self.kind, Type::Array(_))
    }

    pub fn is_error_code(&self) -> bool {
        matches!(self.mark, Some(Mark::Error | Mark::SoleError)) && self.kind == Type::Int16
    }

    /// Whether it names a topic, a partition or another item.
    pub fn names_item(&self) -> bool {
        !matches!(self.mark, None | Some(Mark::Echo | Mark::Error | Mark::SoleError | Mark::Plain))
    }

    /// Whether this field of a response repeats a value of the request.
    pub fn repeats(&self, value: &Field) -> bool {
        if self.mark == Some(Mark::Echo) {
            return self.name == value.name;
        }
        self.names_item() && self.mark == value.mark && self.kind == *value.kind.element()
    }
}

impl Message {
    /// The fields of the struct that a field holds; none for any other type.
    pub fn fields_of<'a>(&'a self, field: &'a Field) -> &'a [Field] {
        let shared =
            self.structs.iter().find(|shared| Some(&*shared.name) == field.kind.struct_name());
        shared.map_or(&field.fields, |shared| &shared.fields)
    }

    /// The single values in an entry of a list. A list of plain values stands for its entry.
    pub fn values_of<'a>(&'a self, list: &'a Field) -> Vec<&'a Field> {
        match list.kind.struct_name() {
            Some(_) => values(self.fields_of(list)),
            None => vec![list],
        }
    }

    /// The lists among some fields whose entries name items, or contain lists that do.
    pub fn item_lists<'a>(&'a self, fields: &'a [Field]) -> Vec<&'a Field> {
        let has_items = |list: &&Field| {
            self.values_of(list).iter().any(|value| value.names_item())
                || !self.item_lists(self.fields_of(list)).is_empty()
        };
        fields.iter().filter(|field| field.is_list()).filter(has_items).collect()
    }

    /// The list that follows `per`: one of the fields, or one within them, as in `Dirs.Topics`.
    pub fn list_at<'a>(&'a self, fields: &'a [Field], path: &str) -> Option<&'a Field> {
        let list = |name: &str| fields.iter().find(|field| field.is_list() && field.name == name);
        match path.split_once('.') {
            Some((outer, rest)) => self.list_at(self.fields_of(list(outer)?), rest),
            None => list(path),
        }
    }
}

/// The fields that are not lists.
pub fn values(fields: &[Field]) -> Vec<&Field> {
    fields.iter().filter(|field| !field.is_list()).collect()
}

/// Checks that the marks of an API are complete.
///
/// # Errors
///
/// A message that says what to add to the API's table.
pub fn check(api: &Api<'_>) -> Result<(), String> {
    check_api(api).map_err(|problem| format!("{}: {problem} (see items.rs)", api.name))
}

fn check_api(api: &Api<'_>) -> Result<(), String> {
    let Api { request, response, .. } = api;
    let in_topic = false;
    check_request(request, &request.fields, in_topic)?;
    check_errors(response, &response.fields)?;
    let has_lists = !request.item_lists(&request.fields).is_empty();
    let has_items = has_lists || request.fields.iter().any(Field::names_item);
    if has_items && request.divisible.is_none() {
        return Err("the request has items, so call it `divisible` or `indivisible`".to_owned());
    }
    let is_divisible = request.divisible == Some(true);
    if is_divisible && has_lists && request.implies_items.is_none() {
        return Err("say what an empty list stands for: `empty none` or `empty all`".to_owned());
    }
    if is_divisible && response.refusal == RefusalSource::None {
        return Err("the request is `divisible`, so its items need an `error`".to_owned());
    }
    if response.refusal != RefusalSource::Generated {
        return Ok(());
    }
    check_results(api, &response.fields, &values(&request.fields), &request.fields)?;
    let mut versions = response.versions.first..=response.versions.last;
    match versions.find(|version| !has_code(response, &response.fields, *version)) {
        Some(version) => Err(format!("no `error` code reaches a client of version {version}")),
        None => Ok(()),
    }
}

fn check_request(request: &Message, fields: &[Field], in_topic: bool) -> Result<(), String> {
    let in_topic = in_topic || fields.iter().any(|field| field.mark == Some(Mark::Topic));
    for field in fields.iter().filter(|field| field.mark != Some(Mark::Plain)) {
        let name = &field.name;
        let inner = request.fields_of(field);
        let has_marks = field.names_item() || inner.iter().any(Field::names_item);
        if looks_like_item(field) && !has_marks {
            return Err(format!("mark what {name} names, or call it `plain`"));
        }
        if field.mark == Some(Mark::Partition) && !in_topic {
            return Err(format!("mark the `topic` that {name} belongs to"));
        }
        if has_marks && !inner.is_empty() && !field.is_list() {
            return Err(format!("items must be in lists, so call {name} `plain`"));
        }
        check_request(request, inner, in_topic)?;
    }
    Ok(())
}

fn looks_like_item(field: &Field) -> bool {
    let can_name =
        matches!(field.kind.element(), Type::String | Type::Uuid | Type::Int32 | Type::Struct(_));
    let mut names = [Some(&*field.name), field.kind.struct_name()].into_iter().flatten();
    can_name
        && names.any(|name| {
            let name = name.to_lowercase();
            ITEM_WORDS.iter().any(|word| name.trim_end_matches('s').ends_with(word))
        })
}

fn check_errors(response: &Message, fields: &[Field]) -> Result<(), String> {
    for field in fields {
        let is_error = field.name.ends_with("ErrorCode") || field.name == "ErrorMessage";
        if is_error && field.mark.is_none() && field.refused.is_none() {
            return Err(format!("mark {} as `error`, or call it `plain`", field.name));
        }
        check_errors(response, response.fields_of(field))?;
    }
    Ok(())
}

/// Checks one struct of a response against the values and the fields of its part of the request.
fn check_results(
    api: &Api<'_>,
    results: &[Field],
    values: &[&Field],
    fields: &[Field],
) -> Result<(), String> {
    let Api { request, response, .. } = api;
    let is_divisible = request.divisible == Some(true);
    if is_divisible {
        for list in request.item_lists(fields) {
            let mut lists = results.iter().filter(|result| result.per.contains(&list.name));
            if !lists.any(|list| has_code(response, response.fields_of(list), list.versions.last))
            {
                return Err(format!(
                    "the response needs a list `per {}` with an `error`",
                    list.name
                ));
            }
        }
    }
    for result in results {
        let name = &result.name;
        let inner = response.fields_of(result);
        if result.mark == Some(Mark::Echo) && !values.iter().any(|value| result.repeats(value)) {
            return Err(format!("the request has no {name} to `echo` there"));
        }
        for path in &result.per {
            let list = request.list_at(fields, path).ok_or(format!("{path} is not a list"))?;
            let values = request.values_of(list);
            let mut names = values.iter().filter(|value| value.names_item());
            if let Some(lost) = names.find(|value| !inner.iter().any(|field| field.repeats(value)))
            {
                return Err(format!("mark the field of {name} that repeats {}", lost.name));
            }
            check_results(api, inner, &values, request.fields_of(list))?;
        }
    }
    Ok(())
}

/// Whether a refusal in this version has a code in these fields, or in their results.
fn has_code(response: &Message, fields: &[Field], version: i16) -> bool {
    let is_present =
        |field: &&Field| (field.versions.first..=field.versions.last).contains(&version);
    fields.iter().filter(is_present).any(|field| {
        field.is_error_code()
            || (!field.per.is_empty() && has_code(response, response.fields_of(field), version))
    })
}
