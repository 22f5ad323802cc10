//! Tests of JSON schemas. Their JSON is written with single quotes.

use serde_json::json;

use crate::testing::{self, assert_error, assert_verdict, value};
use crate::{Error, Format, Policy, Schema};

const INTEGER: &str = "{'type':'integer'}";
const NUMBER: &str = "{'type':'number'}";
const DRAFT_2020: &str = "'$schema':'https://json-schema.org/draft/2020-12/schema'";

fn parse(text: &str) -> Result<Schema, Error> {
    testing::parse(Format::Json, text, &[])
}

/// Definitions of the form `link`, in which `NEXT` refers to the following one.
fn chain(length: usize, link: &str, last: &str) -> String {
    let mut text = "{'$ref':'#/$defs/0','$defs':{".to_owned();
    for index in 0..length {
        let next = format!("{{'$ref':'#/$defs/{}'}}", index + 1);
        text += &format!("'{index}':{},", link.replace("NEXT", &next));
    }
    text + &format!("'{length}':{last}}}}}")
}

/// Each row has a schema, a narrower one, and the reason why the latter cannot read the former.
fn assert_wider(rows: &[(&str, &str, &str)]) {
    for (wide, narrow, problem) in rows {
        let wide = parse(wide).unwrap();
        let narrow = parse(narrow).unwrap();
        assert_verdict(&wide, &narrow, "");
        assert_verdict(&narrow, &wide, problem);
    }
}

#[test]
fn text_keeps_the_order_of_keys_and_identity_ignores_it() {
    let schema = parse("{ 'type': 'number', 'maximum': 1.50 }").unwrap();
    assert_eq!(schema.text(), r#"{"type":"number","maximum":1.50}"#);
    assert_eq!(schema.normalized_text(), r#"{"maximum":1.50,"type":"number"}"#);
    assert_eq!(schema.identity(), parse(&schema.normalized_text()).unwrap().identity());
    assert_ne!(parse("{}").unwrap().identity(), parse("{'title':'t'}").unwrap().identity());
}

#[test]
fn invalid_schemas_are_explained() {
    for (text, expected) in [
        ("'string'", "must be an object or a boolean"),
        ("{'properties':{'a':{'type':'int'}}}", "at #/properties/a: keyword type: value must be"),
        ("{'multipleOf':0}", "keyword multipleOf"),
        ("{'oneOf':{}}", "oneOf must be a list"),
        ("{'$ref':'#/missing'}", "points to nothing"),
        ("{'$ref':'file:///dev/zero'}", "never opened"),
        ("{'$ref':'http://127.0.0.1:1/a.json'}", "never opened"),
        ("{'anyOf':[{'$ref':'#'}]}", "cycle"),
        (&chain(2_000, "NEXT", "{}"), "a chain of more than"),
        (&("{'not':".repeat(1_000) + "{}" + &"}".repeat(1_000)), "levels deep"),
    ] {
        assert_error(parse(text), expected);
    }
}

#[test]
fn references_resolve_by_name_id_pointer_and_anchor() {
    let target = "{'$id':'http://x/b/id.json','type':'integer',\
                  '$defs':{'a b+':{'$anchor':'here','$ref':'#'}}}";
    for reference in
        ["n.json", "./n.json", "../b/id.json", "/b/id.json#here", "n.json#/$defs/a%20b+"]
    {
        let text = format!("{{'$id':'http://x/a/root.json','items':{{'$ref':'{reference}'}}}}");
        let with =
            |target: &str| testing::parse(Format::Json, &text, &[("n.json", target)]).unwrap();
        assert_error(with(target).encode(1, None, &json!([1, "x"])), "field 1: want integer");
        assert_verdict(&with(target), &with(&target.replace("integer", "number")), "type number");
    }
}

#[test]
fn only_the_wider_of_two_schemas_reads_the_other() {
    assert_wider(&[
        ("true", "false", "allows none"),
        (NUMBER, INTEGER, "type number"),
        (
            "{'title':'a','x':1,'maxLength':1}",
            "{'description':'b','minLength':0,'maxLength':1}",
            "",
        ),
        ("{'type':['integer','null']}", "{'anyOf':[{'type':'null'},{'type':'integer'}]}", ""),
        ("{'enum':['a','b']}", "{'enum':['a']}", "the writer allows"),
        ("{'maxLength':3}", "{'maxLength':2}", "maxLength"),
        ("{'maximum':9007199254740993}", "{'maximum':9007199254740992}", "maximum"),
        ("{'minimum':1}", "{'minimum':1,'exclusiveMinimum':true}", "exclusiveMinimum"),
        ("{'multipleOf':0.1}", "{'multipleOf':0.3}", "multipleOf"),
        ("{}", "{'uniqueItems':true}", "uniqueItems"),
        ("{'items':[{}]}", "{'items':[{}],'additionalItems':false}", "field []"),
        ("{'contains':{},'minContains':0}", "{'contains':{}}", "minContains"),
        ("{'not':{'type':'integer'}}", "{'not':{'type':'number'}}", "CannotJudge"),
        ("{'minimum':1}", "{'allOf':[{'minimum':1},{'maximum':5}]}", "maximum"),
        ("{'anyOf':[{'const':1},{'const':2}]}", "{'anyOf':[{'const':2}]}", "allows 1"),
        ("{}", "{'pattern':'a'}", "CannotJudge"),
        ("{'type':'string'}", "{'type':'string','format':'email'}", ""),
        ("{}", "{'if':{'const':1},'then':false}", "CannotJudge"),
        ("{}", "{'allOf':[{}],'unevaluatedProperties':false}", "CannotJudge"),
    ]);
}

#[test]
fn properties_are_judged_by_the_content_model() {
    let with_a = |rest: &str| format!("{{'properties':{{'a':{INTEGER}}}{rest}}}");
    let tree = |leaf| format!("{{'properties':{{'a':{{'items':{{'$ref':'#'}}}},'b':{leaf}}}}}");
    assert_wider(&[
        ("{}", &with_a(""), "only the reader declares the property a"),
        ("{'properties':{}}", "{'properties':{'a':{}}}", ""),
        ("{}", "{'additionalProperties':false}", "allows additional properties"),
        (
            &with_a(",'additionalProperties':false"),
            &format!("{{{DRAFT_2020},'unevaluatedProperties':false}}"),
            "field a",
        ),
        (&with_a(""), "{'additionalProperties':{'type':'integer'}}", "field *"),
        (&with_a(""), "{'patternProperties':{'^a':{'type':'integer'}}}", "CannotJudge"),
        (&with_a(""), &with_a(",'required':['a']"), "requires the property a"),
        ("{'properties':{}}", "{'properties':{'a':{'default':1}},'required':['a']}", ""),
        ("{}", "{'dependencies':{'a':['b']}}", "a depend on b"),
        ("{}", "{'dependencies':{'a':{'required':['b']}}}", "requires the property b"),
        (&tree(NUMBER), &tree(INTEGER), "b: the writer allows the type number"),
    ]);
}

#[test]
fn lenient_policy_lets_an_open_object_gain_properties() {
    let object = |properties, rest| parse(&format!("{{'properties':{{{properties}}}{rest}}}"));
    let a = "'a':{'type':'integer'}";
    let closed = ",'additionalProperties':false";
    for (reader, writer, is_compatible) in [
        (object(a, ""), object("", ""), true),
        (object(a, ",'required':['a']"), object("", ""), true),
        (object(a, closed), object(a, ""), true),
        (object(a, ",'required':['a']"), object(a, ""), false),
        (object(a, ",'required':['a']"), object("", closed), false),
        (object("", closed), object(a, ""), false),
        (object(a, ""), object("'a':{'type':'number'}", ""), false),
    ] {
        let reader = reader.unwrap();
        let writer = writer.unwrap();
        assert!(!reader.check_reads(&writer, Policy::Strict).is_empty());
        let problems = reader.check_reads(&writer, Policy::Lenient);
        assert_eq!(problems.is_empty(), is_compatible, "{reader:?} {writer:?}");
    }
}

#[test]
fn values_are_validated_by_their_draft() {
    let siblings = "'$ref':'#/$defs/a','maximum':1,'$defs':{'a':{'type':'integer'}}";
    // Each row has a schema, a valid value, an invalid one, and the latter's problem.
    for (text, valid, invalid, expected) in [
        ("{'items':{'required':['a']}}", "[{'a':1}]", "[{}]", "field 0: missing properties 'a'"),
        ("{'additionalProperties':false}", "{}", "{'b':1}", "'b' not allowed"),
        (r"{'pattern':'^\\w{1,255}$'}", "'a'", "'é'", "does not match"),
        ("{'format':'date'}", "'2025-01-31'", "'today'", "not valid date"),
        ("{'$schema':'file:///dev/zero','type':'null'}", "null", "1", "want null"),
        (&format!("{{{siblings}}}"), "2", "'a'", "want integer"),
        (&format!("{{{DRAFT_2020},{siblings}}}"), "1", "2", "must be <=1"),
    ] {
        let schema = parse(text).unwrap();
        let record = schema.encode(1, None, &value(valid)).unwrap();
        assert_eq!(schema.decode(&record), Ok(value(valid)));
        assert_error(schema.encode(1, None, &value(invalid)), expected);
    }
}

#[test]
fn unsupported_pattern_parses_but_does_not_encode() {
    for pattern in ["^(?!a)", "((a{999}){999}){999}"] {
        let schema = parse(&format!("{{'pattern':'{pattern}'}}")).unwrap();
        assert_verdict(&schema, &schema, "");
        assert_error(schema.encode(1, None, &json!("b")), "cannot check values");
    }
}

#[test]
fn hostile_schemas_exhaust_neither_stack_nor_time() {
    let pair =
        |length, link| [NUMBER, INTEGER].map(|last| parse(&chain(length, link, last)).unwrap());
    let [wide, narrow] = pair(300, "{'type':'object','properties':{'a':NEXT}}");
    assert_verdict(&wide, &wide, "");
    assert_verdict(&wide, &narrow, "too complex");
    let [wide, narrow] = pair(15, "{'anyOf':[NEXT,NEXT,NEXT,NEXT,NEXT]}");
    assert_verdict(&narrow, &wide, "type number");
    assert_error(wide.encode(1, None, &json!("a")), "too complex");
    let [wide, narrow] = pair(20, "{'type':'object','properties':{'a':NEXT,'b':NEXT,'c':NEXT}}");
    assert_verdict(&wide, &narrow, "");

    let list = parse("{'type':'object','properties':{'a':{'$ref':'#'}}}").unwrap();
    let nested = |depth| (0..depth).fold(json!(1), |inner, _| json!({"a": inner}));
    assert_error(list.encode(1, None, &nested(32)), "want object");
    assert_error(list.encode(1, None, &nested(33)), "too complex");
}

#[test]
fn leniency_hides_no_breaking_change() {
    let tuple = |draft, item| format!("{{{draft},'prefixItems':[{item}]}}");
    let needs_a = "{'required':['a'],'properties':{'a':{'default':1}}}";
    for (reader, writer, expected) in [
        ("{'not':{'properties':{'a':{}}}}", &*format!("{{'not':{needs_a}}}"), "CannotJudge"),
        ("{'additionalProperties':false}", "{'unevaluatedProperties':false}", "other drafts"),
        (&tuple(DRAFT_2020, INTEGER), &tuple("'x':1", INTEGER), "other drafts"),
        (&tuple("'x':1", INTEGER), &tuple("'x':1", NUMBER), "type number"),
        (&tuple("'x':1", NUMBER), &tuple("'x':1", INTEGER), ""),
        ("{'oneOf':[{'const':1},{'const':2}]}", "{'const':1}", ""),
    ] {
        assert_verdict(&parse(reader).unwrap(), &parse(writer).unwrap(), expected);
    }
}

#[test]
fn large_patterns_are_not_matched_against_long_texts() {
    let pattern = "[ab]*a[ab]{3000}c";
    let text = "ab".repeat(100_000);
    let keywords = format!("'pattern':'{pattern}','patternProperties':{{'{pattern}':{{}}}}");
    let old = parse(&format!("{{{keywords}}}")).unwrap();
    let new = parse(&format!("{{{keywords},'properties':{{'{text}':{{}}}}}}")).unwrap();
    assert_verdict(&new, &old, "too complex");
    assert_error(old.encode(1, None, &json!(text)), "too complex");
    assert_error(old.encode(1, None, &json!({text: 1})), "too complex");
    old.encode(1, None, &json!({"short": 1})).unwrap();
}

#[test]
fn formats_with_quadratic_cost_refuse_long_texts() {
    let schema = parse("{'items':{'format':'regex'}}").unwrap();
    schema.encode(1, None, &json!([r"^\d{4}-\w+$"])).unwrap();
    assert_error(schema.encode(1, None, &json!([r"\d".repeat(5_000)])), "too complex");
    assert_error(schema.encode(1, None, &json!(vec![r"\d".repeat(200); 100])), "too complex");
    let schema = parse("{'format':'idn-hostname'}").unwrap();
    assert_error(schema.encode(1, None, &json!("é".repeat(50_000))), "too complex");
}

#[test]
fn form_may_change_only_as_confluent_allows() {
    let bare = "{'enum':['a']}";
    let typed = "{'type':'string','enum':['a']}";
    let nullable = |keyword, inner| format!("{{'{keyword}':[{{'type':'null'}},{inner}]}}");
    let event = |kind| format!("{{'type':'object','properties':{{'kind':{kind}}}}}");
    let one_of = |members: &str| format!("{{'oneOf':[{members}]}}");
    let other = "{'type':'object','required':['b']}";
    for (reader, writer, expected) in [
        (typed, bare, "field a: like Confluent's"),
        (bare, typed, ""),
        ("{'type':'string'}", typed, ""),
        ("{'type':'string'}", bare, "the form string read the form enum"),
        ("{'enum':['a','b']}", "{'const':'a'}", "the form const"),
        (bare, "{'const':'a'}", "the form const"),
        (&nullable("oneOf", INTEGER), INTEGER, ""),
        (&nullable("anyOf", INTEGER), &nullable("oneOf", INTEGER), ""),
        (&nullable("oneOf", INTEGER), "{'type':['null','integer']}", "anyOf(null, number)"),
        (&nullable("oneOf", typed), &one_of(typed), ""),
        (&one_of(&format!("{INTEGER},{NUMBER}")), INTEGER, ""),
        (
            &one_of(&format!("{other},{}", event(typed))),
            &one_of(&format!("{other},{}", event(bare))),
            "needs a counterpart",
        ),
        ("{'type':'object','required':['a']}", "{'required':['a']}", ""),
        ("{'enum':['a'],'minLength':1}", "{'enum':[1],'minLength':1}", "the type integer"),
        ("{'minLength':1,'minimum':2}", "{'minLength':1,'minimum':1}", "minimum"),
        (&format!("{{'allOf':[{INTEGER},{INTEGER}]}}"), INTEGER, ""),
        (&one_of(NUMBER), &one_of(&format!("{INTEGER},{NUMBER}")), "needs a counterpart"),
        (&one_of(&format!("{NUMBER},{INTEGER}")), &one_of(&format!("{INTEGER},{NUMBER}")), ""),
        ("{'maxLength':1}", INTEGER, "the form number"),
        ("{'additionalItems':false}", "{'additionalItems':true}", "the form false"),
    ] {
        let [reader, writer] =
            [reader, writer].map(|a| parse(&format!("{{'properties':{{'a':{a}}}}}")).unwrap());
        assert_verdict(&reader, &writer, expected);
    }
}

#[test]
fn new_schema_needs_patterns_that_java_can_compile() {
    let check = |text| parse(text).unwrap().check_new();
    assert_error(check("{'pattern': '*.txt'}"), "is no regular expression");
    assert_error(check("{'patternProperties': {'[a-': {}}}"), "is no regular expression");
    check("{'pattern': '^(?!x)a++(?<=a)$'}").unwrap();
}
