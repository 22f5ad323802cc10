//! Tests of Avro schemas. Their JSON is written with single quotes.

use serde_json::{Value, json};

use crate::testing::{self, assert_error, assert_verdict, value};
use crate::{Error, Format, Schema};

const DECIMAL: &str = "{'type':'bytes','logicalType':'decimal','precision':4,'scale':2}";
const MONEY: &str = "{'type':'fixed','name':'M','size':3,'logicalType':'decimal','precision':4}";
const COLOR: &str = "{'type':'enum','name':'Color','symbols':['RED','SEA-GREEN']}";

fn parse(text: &str) -> Result<Schema, Error> {
    testing::parse(Format::Avro, text, &[])
}

/// A record whose fields are named `a`, `b` and so on. Attributes may follow a field's type.
fn record(name: &str, types: &[&str]) -> String {
    let field = |(name, kind)| format!("{{'name':'{name}','type':{kind}}}");
    let fields: Vec<_> = ('a'..).zip(types).map(field).collect();
    format!("{{'type':'record','name':'{name}','fields':[{}]}}", fields.join(","))
}

fn array(items: &str) -> String {
    format!("{{'type':'array','items':{items}}}")
}

fn logical(base: &str, name: &str) -> String {
    format!("{{'type':'{base}','logicalType':'{name}'}}")
}

fn framed(data: &[u8]) -> Vec<u8> {
    [&[0, 0, 0, 0, 7], data].concat()
}

#[test]
fn text_is_what_java_prints() {
    for (given, expected) in [
        ("{ 'type': 'string', 'name': 'ignored' }", "'string'"),
        ("{'z':1.50,'type':'int','a':{'y':1,'x':2}}", "{'type':'int','z':1.50,'a':{'y':1,'x':2}}"),
        (
            "{'aliases':['n.G','.H'],'x':1,'size':2,'doc':'d','name':'n.F','type':'fixed'}",
            "{'type':'fixed','name':'F','namespace':'n','doc':'d','size':2,'x':1,\
             'aliases':['G','.H']}",
        ),
        (
            &record("n.R", &["['null','n.R'],'x':1,'order':'ascending','default':null"]),
            "{'type':'record','name':'R','namespace':'n','fields':[\
             {'name':'a','type':['null','R'],'default':null,'x':1}]}",
        ),
        (
            &record("n.R", &[&record(".S", &[]), "'S'"]),
            "{'type':'record','name':'R','namespace':'n','fields':[{'name':'a','type':\
             {'type':'record','name':'S','namespace':'','fields':[]}},{'name':'b','type':'S'}]}",
        ),
    ] {
        let expected = expected.replace('\'', "\"");
        assert_eq!(parse(given).unwrap().text(), expected);
        assert_eq!(parse(&expected).unwrap().text(), expected);
    }
}

#[test]
fn comments_are_ignored_and_keep_the_lines_of_errors() {
    let commented = parse("/* Zoë\n licence */ {'type':'int', // why\n'url':'http://a/*'}");
    assert_eq!(commented.unwrap().text(), r#"{"type":"int","url":"http://a/*"}"#);
    assert_error(parse("/* one\n two */\n{'type':}"), "line 3");
    assert_error(parse("'int' /* without an end"), "not valid JSON");
}

#[test]
fn identity_ignores_only_notation() {
    // Each row has two fields, and whether they are the same without and with normalization.
    for (left, right, expected) in [
        ("'int'", "{ 'type': 'int' }", (true, true)),
        ("'int','x':1,'y':2", "'int','y':2,'x':1", (true, true)),
        ("'int','aliases':['x','y']", "'int','aliases':['y','x']", (false, true)),
        ("'int'", "'int','aliases':['x']", (false, false)),
        ("'int'", "'int','doc':'d'", (false, false)),
        ("'int','default':1", "'int','default':2", (false, false)),
        ("'int'", &logical("int", "unheard-of"), (false, false)),
        ("'string'", "{'type':'string','avro.java.string':'String'}", (false, false)),
        ("['int','null']", "['null','int']", (false, false)),
    ] {
        let [left, right] = [left, right].map(|field| parse(&record("R", &[field])).unwrap());
        let normalized = left.normalized_text() == right.normalized_text();
        assert_eq!((left.identity() == right.identity(), normalized), expected, "{right:?}");
    }
}

#[test]
fn stored_schemas_may_have_invalid_names_and_defaults() {
    let schema = parse(&record("my-server.Value", &["'int','default':null"])).unwrap();
    assert_eq!(schema.decode(&framed(&[2])), Ok(json!({"a": 1})));
    assert_error(schema.check_new(), "my-server.Value is not a valid Avro name");
    assert_error(schema.encode(7, None, &json!({})), "its default is unusable");
}

#[test]
fn new_schema_needs_defaults_that_java_accepts() {
    let inner = record("S", &["'int'", "'string','default':''"]);
    for (kind, accepted, refused) in [
        ("'string'", "''", "null"),
        ("'int'", "-1", "'0'"),
        ("'int'", "2147483647", "2147483648"),
        ("'long'", "2147483648", "1.0"),
        ("'boolean'", "false", "'false'"),
        ("'double'", "'1.5'", "''"),
        ("['null','double']", "1", "'1.5'"),
        ("{'type':'enum','name':'E','symbols':['A']}", "'no symbol'", "0"),
        (MONEY, "''", "0"),
        ("{'type':'array','items':'int'}", "[1]", "[null]"),
        ("{'type':'map','values':'int'}", "{}", "[]"),
        (&inner, "{'a':1,'unknown':1}", "{'b':''}"),
        ("['null','R']", "null", "{}"),
    ] {
        let check = |default| {
            parse(&record("R", &[&format!("{kind},'default':{default}")])).unwrap().check_new()
        };
        assert_eq!(check(accepted), Ok(()), "{kind}");
        assert_error(check(refused), "field R.a: the default");
    }
}

#[test]
fn invalid_schemas_are_explained() {
    for (text, expected) in [
        ("{'type':", "not valid JSON"),
        ("{'a':1}", "expected a type's name"),
        (&record("R", &[&record("S", &["'text'"])]), "field a.a: the type text is unknown"),
        (&record("R", &["'array','items':'int'"]), "needs an object of its own"),
        (&record("R", &[COLOR, COLOR]), "Color is already defined"),
        (&COLOR.replace("SEA-GREEN", "RED"), "Color declares RED twice"),
        ("['int',{'type':'int','logicalType':'date'}]", "twice"),
        ("['int',['long']]", "union"),
        ("{'type':'fixed','name':'F','size':99999999999}", "size"),
        (&("[".repeat(10_000) + &"]".repeat(10_000)), "levels deep"),
        (&(0..64).fold("'int'".to_owned(), |inner, _| array(&inner)), "levels deep"),
        (&record(&"x".repeat(600), &[]), "1 to 512 bytes"),
    ] {
        assert_error(parse(text), expected);
    }
}

#[test]
fn references_stay_names_and_may_share_a_type() {
    let car = record("Car", &[COLOR]);
    let bus = record("Bus", &[COLOR]);
    let with_bus =
        |bus| testing::parse(Format::Avro, "['Car','Bus']", &[("car", &car), ("bus", bus)]);
    let schema = with_bus(&bus).unwrap();
    assert_eq!(schema.text(), r#"["Car","Bus"]"#);
    assert_eq!(schema.decode(&framed(&[2, 0])), Ok(json!({"Bus": {"a": "RED"}})));
    let blue = bus.replace("RED", "BLUE");
    let numbered = record("Bus", &["'int'"]);
    assert_error(with_bus(&blue), "defines Color differently");
    assert_verdict(&with_bus(&numbered).unwrap(), &schema, "field Bus.a");
}

#[test]
fn compatibility_follows_schema_resolution() {
    let of = |types: &[&str]| record("R", types);
    let red = COLOR.replace(",'SEA-GREEN'", "");
    let extend = |text: &str, attribute: &str| format!("{{{attribute},{}", &text[1..]);
    let has_int = record("S", &["'int'"]);
    let has_long = record("S", &["'long'"]);
    // Each row has a reader, a writer, and the problem if there is one.
    for (reader, writer, expected) in [
        ("'double'", "'int'", ""),
        ("'bytes'", "'string'", ""),
        ("'int'", "'long'", "the reader's int cannot read the writer's long"),
        ("['null','long']", "'int'", ""),
        ("'long'", "['int','long']", ""),
        ("'int'", "['null','int']", "the writer's null"),
        (&logical("long", "timestamp-millis"), "'long'", ""),
        (&logical("long", "timestamp-micros"), &logical("long", "timestamp-millis"), "misread"),
        (&logical("int", "time-millis"), &logical("int", "date"), "the writer's date"),
        (&logical("long", "time-micros"), &logical("int", "time-millis"), "Breaking"),
        (&of(&["'string','default':null"]), &of(&[]), "default does not fit"),
        (
            &of(&["{'type':'bytes','logicalType':'decimal','precision':4},'default':''"]),
            &of(&[]),
            "",
        ),
        (&of(&["'string','default':null"]), &of(&["'string'"]), ""),
        (&of(&[&format!("{has_int},'default':{{}}")]), &of(&[]), "default does not fit"),
        (&array("'int'"), &array("'string'"), "the writer's string"),
        (&of(&[]), &of(&["'int'"]), ""),
        (&of(&["['null','int'],'default':null"]), &of(&[]), ""),
        (&of(&["['null','int']"]), &of(&[]), "field R.a: the writer lacks"),
        (&of(&["'int'", "'int','aliases':['a']"]), &of(&["'int'"]), ""),
        (&of(&["'int'", "'int','aliases':['a']"]), &of(&["'int'", "'int'"]), "more than one"),
        (&record("other.R", &[]), &of(&[]), ""),
        (&record("S", &[]), &of(&[]), "aliases"),
        (&extend(&record("S", &[]), "'aliases':['R']"), &of(&[]), ""),
        (COLOR, &red, ""),
        (&red, COLOR, "neither the symbol SEA-GREEN"),
        (&extend(&red, "'default':'RED'"), COLOR, ""),
        (&of(&["['null','R']", "'long'"]), &of(&["['null','R']", "'int'"]), ""),
        (&of(&[&format!("['null',{has_long}]"), "'S'"]), &of(&["'null'", &has_int]), ""),
        (&of(&[&format!("['null',{has_int}]"), "'S'"]), &of(&["'null'", &has_long]), "S.a"),
        (&MONEY.replace('3', "4"), MONEY, "expects 4 bytes"),
        (&DECIMAL.replace('4', "9"), DECIMAL, ""),
        (&DECIMAL.replace('2', "3"), DECIMAL, "decimal(4, 3)"),
    ] {
        assert_verdict(&parse(reader).unwrap(), &parse(writer).unwrap(), expected);
    }
}

#[test]
fn values_have_the_specified_bytes_and_decode_readably() {
    let defaults =
        record("R", &["['null','int'],'default':null", &format!("{DECIMAL},'default':'d'")]);
    let events = format!("[{},{}]", record("Created", &["'int'"]), record("Deleted", &["'int'"]));
    // Each row has a schema, a value, its bytes, and the decoded value if that differs.
    let cases: &[(&str, &str, &[u8], &str)] = &[
        ("'float'", "0.1", &[0xcd, 0xcc, 0xcc, 0x3d], ""),
        ("'float'", "'-Infinity'", &[0, 0, 0x80, 0xff], ""),
        ("'bytes'", "'aÿ'", &[b'a', 0xff], ""),
        (COLOR, "'SEA-GREEN'", &[2], ""),
        ("['null','string']", "{'string':'a'}", &[2, 2, b'a'], "'a'"),
        ("['int','long']", "1", &[0, 2], ""),
        ("['int','long']", "{'long':1}", &[2, 2], ""),
        ("['int',{'type':'map','values':'int'}]", "{'map':{'int':0}}", b"\x02\x02\x06int\0\0", ""),
        (&events, "{'a':1}", &[0, 2], "{'Created':{'a':1}}"),
        (&events, "{'Deleted':{'a':1}}", &[2, 2], ""),
        (&format!("['null',{}]", record("R", &["'int'"])), "{'a':1}", &[2, 2], ""),
        (&defaults, "{}", &[0, 2, 100], "{'a':null,'b':'1.00'}"),
        (DECIMAL, "1.5", &[4, 0, 150], "'1.50'"),
        (&record("R", &[MONEY, "'M'"]), "{'a':'-2','b':'1'}", &[255, 255, 254, 0, 0, 1], ""),
        (&logical("int", "date"), "'1969-12-31'", &[1], ""),
        (&logical("int", "time-millis"), "1", &[2], "'00:00:00.001'"),
        (&logical("int", "time-millis"), "-1", &[1], ""),
        (&logical("long", "timestamp-millis"), "'1969-12-31T23:59:59.999Z'", &[1], ""),
        (&logical("long", "local-timestamp-micros"), "'1970-01-01T00:00:00.000002'", &[4], ""),
        (&logical("string", "uuid"), "'x'", &[2, b'x'], ""),
        (&logical("bytes", "decimal"), "'x'", b"x", ""),
        ("['bytes']", "'xy'", &[0, 4, b'x', b'y'], ""),
    ];
    for (text, given, bytes, decoded) in cases {
        let schema = parse(text).unwrap();
        let decoded = value(if decoded.is_empty() { given } else { decoded });
        assert_eq!(schema.encode(7, None, &value(given)), Ok(framed(bytes)), "{text}");
        assert_eq!(schema.encode(7, None, &decoded), Ok(framed(bytes)), "{text}");
        assert_eq!(schema.decode(&framed(bytes)), Ok(decoded), "{text}");
    }
}

#[test]
fn invalid_values_are_explained() {
    let order = record("Order", &[&array(&format!("['null',{}]", record("Line", &[COLOR])))]);
    for (text, given, expected) in [
        (&*order, "{'a':[null,{'a':1}]}", "field a[1].a: expected one of RED, SEA-GREEN, but"),
        (&order, "{'b':1}", "field b: Order has no such field; it has a"),
        (&order, "{}", "field a: it is missing and has no default; expected an array"),
        ("['int','string']", "true", "one of the types int, string, but found true"),
        ("'int'", "3000000000", "32 bits"),
        ("'float'", "1e100", "a float"),
        (DECIMAL, "1.005", "2 digits before the point and 2 after"),
        (DECIMAL, "100", "2 digits"),
        (DECIMAL, "'1e999999999'", "2 digits"),
        (&logical("int", "date"), "'today'", "a date such as"),
        (&record("R", &["'R','default':{}"]), "{}", "levels deep"),
    ] {
        assert_error(parse(text).unwrap().encode(7, None, &value(given)), expected);
    }
}

#[test]
fn hostile_records_are_refused() {
    let huge_decimal = [&[0x80, 0x40][..], &[1; 4096]].concat();
    let cases: &[(&str, &[u8], &str)] = &[
        ("'int'", &[2, 2], "longer than its schema"),
        ("'string'", &[8, b'a'], "shorter than its schema"),
        (COLOR, &[4], "cannot decode"),
        (&record("R", &["'R'"]), &[], "levels deep"),
        (&record("R", &["['null','R']"]), &[2; 10_000], "levels deep"),
        (&array("'null'"), &[0xfe, 0xff, 0xff, 0x01, 0], "too large"),
        ("{'type':'fixed','name':'F','size':2000000000}", &[], "too large"),
        (DECIMAL, &huge_decimal, "too many digits"),
    ];
    for (text, bytes, expected) in cases {
        assert_error(parse(text).unwrap().decode(&framed(bytes)), expected);
    }
}

#[test]
fn exponential_schema_compares_but_its_values_are_refused() {
    let text = (1..14).fold(record("R0", &[]), |inner, level| {
        let again = format!("'R{}','default':{{}}", level - 1);
        record(&format!("R{level}"), &[&format!("{inner},'default':{{}}"), &again, &again, &again])
    });
    let schema = parse(&text).unwrap();
    assert_verdict(&schema, &schema, "");
    assert_error(schema.decode(&framed(&[])), "too large");
    assert_error(schema.encode(7, None, &json!({})), "too large");
}

#[test]
fn deepest_schemas_fit_the_stack() {
    parse(&(0..63).fold("'int'".to_owned(), |inner, _| array(&inner))).unwrap();
    let arrays = (0..39).fold(("'null'".to_owned(), Value::Null), |(text, value), _| {
        (array(&text), json!([value]))
    });
    let records = (0..39).fold(("'null'".to_owned(), Value::Null), |(text, value), level| {
        (record(&format!("R{level}"), &[&text]), json!({"a": value}))
    });
    for (text, value) in [arrays, records] {
        parse(&(0..10).fold(text.clone(), |inner, _| array(&inner))).unwrap();
        let schema = parse(&text).unwrap();
        assert_eq!(schema.decode(&schema.encode(7, None, &value).unwrap()), Ok(value));
    }
}

#[test]
fn default_of_a_logical_type_must_fit_its_base_type() {
    let date = logical("int", "date");
    let timestamp = logical("long", "timestamp-millis");
    for (kind, default, expected) in [
        (&*date, "'2025-01-31'", "default does not fit"),
        (&timestamp, "'2025-01-31T14:30:00Z'", "default does not fit"),
        (DECIMAL, "1.5", "default does not fit"),
        (&timestamp, "0", ""),
    ] {
        let reader = parse(&record("R", &[&format!("{kind},'default':{default}")])).unwrap();
        assert_verdict(&reader, &parse(&record("R", &[])).unwrap(), expected);
    }
}

#[test]
fn logical_types_that_stay_bytes_are_still_compared() {
    let big = logical("bytes", "big-decimal");
    let long = DECIMAL.replace('4', "1001");
    let fixed = MONEY.replace('3', "12");
    let duration = fixed.replace("decimal", "duration");
    let huge = MONEY.replace('4', "18446744073709551615").replace('3', "2000000000");
    for (reader, writer, expected) in [
        (&*big, DECIMAL, "big-decimal would misread"),
        (DECIMAL, &big, "the writer's big-decimal"),
        (&long.replace('2', "5"), DECIMAL, "decimal(1001, 5)"),
        (DECIMAL, &long, "decimal(1001, 2)"),
        (&long, DECIMAL, ""),
        (&big, &big, ""),
        (&huge, &huge, ""),
        (&duration, &fixed, "duration would misread"),
        (&duration, &duration.replace("'M'", "'N'"), "aliases"),
        (&record("R", &[&duration, "'M'"]), &record("R", &[&duration, "'M'"]), ""),
    ] {
        assert_verdict(&parse(reader).unwrap(), &parse(writer).unwrap(), expected);
    }
    for text in [big, long] {
        assert_eq!(parse(&text).unwrap().decode(&framed(b"x")), Ok(json!("x")));
    }
}

#[test]
fn new_schema_needs_valid_symbols_and_field_names() {
    assert_error(parse(COLOR).unwrap().check_new(), "SEA-GREEN is not a valid name");
    let with_field = |name| parse(&record("R", &["'int'"]).replace("'a'", name)).unwrap();
    assert_error(with_field("'a.b'").check_new(), "a.b is not a valid name");
    assert_error(with_field("'1st'").check_new(), "1st is not a valid name");
    with_field("'_größe2'").check_new().unwrap();
}
