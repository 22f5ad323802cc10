//! Generates the code that divides, refuses and merges, from the marks in the tables. It only
//! names fields: the loops are the generic functions of the crate's `items.rs`.
//!
//! In the generated code, `part` is the current part of the request, and `out` is the matching
//! part of the response.

use crate::emit::{condition, field_name, guarded, line, snake};
use crate::marks::values;
use crate::schema::{Api, Field, Mark, Message, RefusalSource, Type, Versions};

/// All functions as Rust source.
pub fn items(apis: &[Api<'_>]) -> String {
    let mut out = String::new();
    let mut function = |head: &str, arm: fn(&Api<'_>) -> Option<String>, otherwise: &str| {
        let arms: Vec<String> = apis.iter().filter_map(arm).collect();
        line(&mut out, &format!("pub(super) {head} {{\n{}", arms.join("\n")));
        if arms.len() < apis.len() {
            line(&mut out, &format!("_ => {otherwise},"));
        }
        line(&mut out, "} }");
    };
    function(
        "const fn filters(key: ApiKey) -> &'static [&'static str] { match key",
        filters_arm,
        "&[]",
    );
    function("const fn implies_items(key: ApiKey) -> bool { match key", implies_arm, "false");
    function(
        "const fn names_mirror_topics(key: ApiKey) -> bool { match key",
        names_topics_arm,
        "false",
    );
    function("fn can_be_refused(key: ApiKey) -> bool { match key", no_refusal_arm, "true");
    function(
        "fn scope<'a>(request: &'a Request, item: Item<'a>) -> Item<'a> { match request",
        scope_arm,
        "item",
    );
    function(
        "fn mirror_topics<'a>(request: &'a Request, out: &mut Vec<&'a str>) { match request",
        mirror_topics_arm,
        "()",
    );
    function(
        "fn select(request: &mut Request, version: i16, keep: &dyn Fn(Item<'_>) -> bool) -> bool {
            let item = Item::default(); match request",
        select_arm,
        "keep(item)",
    );
    function(
        "fn refuse(request: &Request, refusal: ItemRefusal<'_>) -> Response {
            let version = refusal.version; match request",
        |api| Some(refuse_arm(api)),
        "",
    );
    function("fn merge(out: &mut Response, more: Response) { match (out, more)", merge_arm, "()");
    out
}

fn is_divisible(api: &Api<'_>) -> bool {
    api.request.divisible == Some(true)
}

/// Whether one of the fields, or one within them, has one of the marks.
fn has(request: &Message, fields: &[Field], marks: &[Mark]) -> bool {
    fields.iter().any(|field| {
        field.mark.is_some_and(|mark| marks.contains(&mark))
            || has(request, request.fields_of(field), marks)
    })
}

fn filters_arm(api: &Api<'_>) -> Option<String> {
    let all: [(&str, &[Mark]); 3] = [
        ("topic", &[Mark::Topic, Mark::Resource]),
        ("partition", &[Mark::Partition]),
        ("group", &[Mark::Group, Mark::Key]),
    ];
    let found = all.iter().filter(|(_, marks)| has(api.request, &api.request.fields, marks));
    let filters: Vec<&str> = found.map(|(filter, _)| *filter).collect();
    is_divisible(api).then(|| format!("ApiKey::{} => &{filters:?},", api.name))
}

fn implies_arm(api: &Api<'_>) -> Option<String> {
    (api.request.implies_items == Some(true)).then(|| format!("ApiKey::{} => true,", api.name))
}

fn no_refusal_arm(api: &Api<'_>) -> Option<String> {
    (api.response.refusal == RefusalSource::None)
        .then(|| format!("ApiKey::{} => false,", api.name))
}

/// The expression for a value of the request. A list of plain values stands for its entry.
fn place(value: &Field) -> String {
    if value.is_list() { "(*part)".to_owned() } else { format!("part.{}", field_name(value)) }
}

fn is_optional(value: &Field) -> bool {
    !value.is_list() && !value.nullable.is_empty()
}

/// Statements that add what some values name to `item`.
fn narrow(values: &[&Field]) -> String {
    let mut names: Vec<_> = values.iter().filter(|value| value.names_item()).collect();
    // The type of a resource or a key decides what its name is.
    names.sort_by_key(|value| value.kind != Type::Int8);
    let statements = names.into_iter().map(|value| {
        let place = place(value);
        let mark = value.mark.expect("it names an item");
        let role = format!("{mark:?}").to_lowercase();
        match (mark, value.kind.element()) {
            (_, Type::Int8) => format!("item.kind = {place};"),
            (_, Type::Uuid) => format!("item.topic_id = {place};"),
            (_, Type::Int32) => format!("item.partition = Some({place});"),
            (Mark::Resource | Mark::Key, _) => format!("item.set_{role}(&{place});"),
            _ if is_optional(value) => format!("item.{role} = {place}.as_deref();"),
            _ => format!("item.{role} = Some({place}.as_str());"),
        }
    });
    format!("let mut item = item; {}", statements.collect::<String>())
}

fn scope_arm(api: &Api<'_>) -> Option<String> {
    let values = values(&api.request.fields);
    let has_scope = values.iter().any(|value| value.names_item());
    has_scope.then(|| format!("Request::{}(part) => {{ {} item }}", api.name, narrow(&values)))
}

/// There is no arm unless every topic has a name: otherwise the permission on some topics would
/// not be checked.
fn mirror_topics_arm(api: &Api<'_>) -> Option<String> {
    let Api { name, request, .. } = api;
    request.fields.iter().find(|field| field.mark == Some(Mark::Mirror))?;
    let lists = request.item_lists(&request.fields);
    let mut inner =
        lists.iter().flat_map(|list| request.fields_of(list)).filter(|field| field.is_list());
    let is_topic = |field: &Field| has(request, std::slice::from_ref(field), &[Mark::Topic]);
    if inner.any(is_topic) || values(&request.fields).into_iter().any(is_topic) {
        return None;
    }
    let statements = lists.into_iter().map(|list| {
        let mut topics = request.values_of(list).into_iter();
        let topic = topics.find(|field| {
            field.mark == Some(Mark::Topic) && *field.kind.element() == Type::String
        })?;
        let list = field_name(list);
        let topic = place(topic);
        Some(format!("out.extend(part.{list}.iter().map(|part| {topic}.as_str()));"))
    });
    let statements = statements.collect::<Option<String>>()?;
    (!statements.is_empty()).then(|| format!("Request::{name}(part) => {{ {statements} }}"))
}

fn names_topics_arm(api: &Api<'_>) -> Option<String> {
    mirror_topics_arm(api).map(|_| format!("ApiKey::{} => true,", api.name))
}

fn select_arm(api: &Api<'_>) -> Option<String> {
    let Api { name, request, response, .. } = api;
    // A null list stands for all its items. It can fail only where there is a code for all.
    let code = response.fields.iter().find(|field| field.is_error_code());
    let null_fails =
        condition(code.map_or(Versions::NONE, |code| code.versions), request.versions);
    let items = select(request, &request.fields, request.versions, null_fails.as_deref());
    let narrowed = narrow(&values(&request.fields));
    is_divisible(api).then(|| format!("Request::{name}(part) => {{ {narrowed} {items} }}"))
}

/// The expression that filters the lists among some fields, and is true if an item is left.
fn select(
    request: &Message,
    fields: &[Field],
    within: Versions,
    null_fails: Option<&str>,
) -> String {
    let lists = request.item_lists(fields);
    let mut terms: Vec<_> = lists
        .iter()
        .map(|list| {
            let items =
                select(request, request.fields_of(list), list.versions.intersect(within), None);
            let keep = format!("|part| {{ {} {items} }}", narrow(&request.values_of(list)));
            let name = field_name(list);
            let null_fails = null_fails.unwrap_or("true");
            if list.nullable.is_empty() {
                format!("retain(&mut part.{name}, {keep})")
            } else {
                format!(
                    "(match &mut part.{name} {{ \
                 Some(list) => retain(list, {keep}), None => {null_fails} && keep(item) }})"
                )
            }
        })
        .collect();
    // In versions without a list, the struct itself is the item.
    let spans = lists.iter().map(|list| list.versions);
    let span = spans.reduce(|all, span| Versions {
        first: all.first.min(span.first),
        last: all.last.max(span.last),
    });
    match span.map(|span| condition(span, within)) {
        None => terms.push("keep(item)".to_owned()),
        Some(Some(has_list)) => terms.push(format!("(!({has_list}) && keep(item))")),
        Some(None) => {}
    }
    terms.join(" | ")
}

fn refuse_arm(api: &Api<'_>) -> String {
    let Api { name, request, response, .. } = api;
    if response.refusal == RefusalSource::ByHand {
        let function = format!("by_hand::refuse_{}", snake(name));
        return format!("Request::{name}(part) => {function}(part, refusal).into(),");
    }
    let values = values(&request.fields);
    let body = refuse(api, &response.fields, &values, &request.fields, response.versions);
    format!(
        "Request::{name}(part) => {{ \
         let mut out = messages::{}::default(); {body} out.into() }}",
        response.name
    )
}

/// Statements that fill one struct of a refusal from the values and the fields of its part of the
/// request.
fn refuse(
    api: &Api<'_>,
    results: &[Field],
    values: &[&Field],
    fields: &[Field],
    within: Versions,
) -> String {
    let Api { request, response, .. } = api;
    let mut copies = String::new();
    let mut error = String::new();
    let mut lists = String::new();
    let mut has_items = vec!["false".to_owned()];
    for result in results {
        let name = field_name(result);
        let in_version = condition(result.versions, within);
        if let Some(value) = values.iter().find(|value| result.repeats(value)) {
            copies += &format!("out.{name} = {}.clone().into();", place(value));
        }
        if let Some(value) = error_value(result) {
            error += &guarded(in_version.as_deref(), &format!("out.{name} = {value};"));
        }
        for path in &result.per {
            let list = request.list_at(fields, path).expect("the marks have been checked");
            let body = refuse(
                api,
                response.fields_of(result),
                &request.values_of(list),
                request.fields_of(list),
                result.versions.intersect(within),
            );
            let mut entries = match path.split_once('.') {
                Some((outer, inner)) => {
                    format!("{}.iter().flat_map(|outer| &outer.{})", snake(outer), snake(inner))
                }
                None => format!("{}.iter()", snake(path)),
            };
            let mut is_given = in_version.clone().unwrap_or_else(|| "true".to_owned());
            if !list.nullable.is_empty() {
                entries += ".flatten()";
                is_given += &format!(" && part.{}.is_some()", field_name(list));
            }
            lists += &format!("each(part.{entries}, &mut out.{name}, |part, out| {{ {body} }});");
            if is_divisible(api) {
                has_items.push(is_given);
            }
        }
    }
    let Some(code) = results.iter().find(|result| result.is_error_code()) else {
        return copies + &lists;
    };
    let in_version = condition(code.versions, within).unwrap_or_else(|| "true".to_owned());
    let has_items = has_items.join(" || ");
    if code.mark == Some(Mark::SoleError) {
        let fails = format!("{in_version} && !(refusal.is_for_topics() && ({has_items}))");
        return format!("{copies} if {fails} {{ {error} }} else {{ {lists} }}");
    }
    format!(
        "{copies} if {in_version} && !(refusal.by_item && ({has_items})) {{ {error} }} {lists}"
    )
}

/// The value of a field in a struct that reports the error, unless it keeps its default.
fn error_value(result: &Field) -> Option<&str> {
    match result.refused.as_deref() {
        Some("null") => Some("None"),
        Some(value) => Some(value),
        None if result.is_error_code() => Some("refusal.code"),
        None => (result.mark == Some(Mark::Error)).then_some("Some(refusal.message.to_owned())"),
    }
}

fn merge_arm(api: &Api<'_>) -> Option<String> {
    let Api { name, response, .. } = api;
    let body = match response.refusal {
        RefusalSource::ByHand => format!("by_hand::merge_{}(out, more);", snake(name)),
        RefusalSource::Generated | RefusalSource::None => merge(response, &response.fields),
    };
    (is_divisible(api) && !body.is_empty())
        .then(|| format!("(Response::{name}(out), Response::{name}(more)) => {{ {body} }}"))
}

/// Statements that add the results in `more` to the same struct in `out`.
fn merge(response: &Message, results: &[Field]) -> String {
    let statements = results.iter().map(|result| {
        let name = field_name(result);
        let inner = response.fields_of(result);
        if result.mark == Some(Mark::SoleError) {
            return format!("if out.{name} == 0 {{ out.{name} = more.{name}; }}");
        }
        if result.per.is_empty() {
            return String::new();
        }
        let body = merge(response, inner);
        if body.is_empty() {
            return format!("out.{name}.extend(more.{name});");
        }
        let key =
            inner.iter().filter(|field| field.names_item() || field.mark == Some(Mark::Echo));
        let key: String =
            key.map(|field| format!("result.{}.clone(),", field_name(field))).collect();
        let merge_one = format!("|out, more| {{ {body} }}");
        format!("unite(&mut out.{name}, more.{name}, |result| ({key}), {merge_one});")
    });
    statements.collect()
}
