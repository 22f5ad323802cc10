//! Tests of Protobuf schemas. They run on the default stack of 2 MB, as the registry does.

use prost_reflect::prost::{Message, encoding};
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto};
use serde_json::json;

use super::*;

const SHOP: &str = r#"package shop;
    import "google/protobuf/timestamp.proto"; import "confluent/meta.proto";
    option java_package = "a\n\"é"; option go_package = "b";
    message Order {
      option (confluent.message_meta) = {doc: "it's é", params: [{key: "b"}, {key: "a"}]};
      reserved 20, 30 to max; reserved "old";
      message Before {}
      optional string note_text = 5 [json_name = "n", (confluent.field_meta).tags = "PII"];
      map<string, Line> by_name = 1;
      message Line { int32 count = 1; }
      oneof payment { int64 card = 3; State state = 2; }
      google.protobuf.Timestamp at = 4;
    }
    message Other { Order.Line line = 1; }
    enum State { option allow_alias = true; NEW = 0; LOST = -1; GONE = -1; reserved 5 to max; }
    service Shop { rpc Buy (stream Order) returns (Other) { option deprecated = true; } }"#;

const LEGACY: &str = r#"syntax = "proto2";
    message M {
      required bytes a = 1 [default = "\0001\377"]; optional double b = 2 [default = -inf];
      repeated group Part = 3 { optional float c = 1 [default = 1e30]; }
      oneof o { group Choice = 4 {} } extensions 100 to 199;
    }
    extend M { repeated int32 more_numbers = 100 [packed = true]; }"#;

fn proto3(body: &str) -> String {
    if body.starts_with("syntax") { body.to_owned() } else { format!("syntax = 'proto3'; {body}") }
}

fn with_files(body: &str, files: &[(&str, &str)]) -> Result<ProtobufSchema, Error> {
    let files =
        files.iter().map(|file| Dependency { name: file.0.to_owned(), text: proto3(file.1) });
    let schema = ProtobufSchema::parse(&proto3(body), &files.collect::<Vec<_>>())?;
    schema.check_new().map(|()| schema)
}

fn schema(body: &str) -> ProtobufSchema {
    with_files(body, &[]).unwrap_or_else(|error| panic!("{error}: {body}"))
}

fn descriptor(schema: &ProtobufSchema) -> FileDescriptorProto {
    FileDescriptorProto::decode(schema.file.serialize().as_slice()).unwrap()
}

fn from_descriptor(file: &FileDescriptorProto) -> Result<ProtobufSchema, Error> {
    ProtobufSchema::parse(&BASE64_STANDARD.encode(file.encode_to_vec()), &[])
}

#[track_caller]
fn assert_refused<T>(outcome: Result<T, Error>, expected: &str) {
    let message = outcome.err().expect(expected).to_string();
    assert!(message.contains(expected), "{message}");
}

#[test]
fn text_and_descriptor_have_the_same_identity_and_message_indexes() {
    let names = |schema: &ProtobufSchema| -> Vec<String> {
        let messages = declarations::all_messages(&schema.file.descriptor);
        messages.iter().map(|message| message.full_name().to_owned()).collect()
    };
    for original in [SHOP, LEGACY].map(schema) {
        let copy = ProtobufSchema::parse(&original.serialized(), &[]).unwrap();
        assert_eq!((copy.identity(), copy.text()), (original.identity(), original.identity()));
        let normalized = schema(&original.normalized_text());
        assert_eq!(normalized.normalized_text(), normalized.text());
        for other in [copy, normalized] {
            assert_eq!(names(&other), names(&original));
            assert!(other.check_reads(&original).is_empty());
        }
    }
}

#[test]
fn descriptor_lists_synthetic_oneofs_last_as_clients_require() {
    let file = descriptor(&schema(SHOP));
    assert_eq!(file.message_type[0].oneof_decl[0].name(), "payment");
    assert_eq!(file.message_type[0].field[0].oneof_index, Some(1));
}

#[test]
fn descriptor_is_printed_without_its_file_name() {
    let text =
        "syntax = \"proto3\";\npackage p;\n\nmessage A {\n  .p.A a_b = 1;\n}\nmessage B {}\n";
    let mut file = descriptor(&schema(text));
    file.name = Some("app/a.proto".to_owned());
    file.message_type[0].field[0].json_name = None;
    assert_eq!(from_descriptor(&file).unwrap().text(), text);
}

#[test]
fn identity_and_normalization_ignore_only_what_has_no_meaning() {
    let spelled_out = "repeated AEntry a = 1; \
        message AEntry { option map_entry = true; string key = 1; M value = 2; }";
    // The bodies of a message, and whether they are the same without and with normalization.
    let cases = [
        ("M a = 1; // A comment\n", ".M   a=1;", true, true),
        ("M a_b = 1;", "M a_b = 1 [json_name = 'aB'];", true, true),
        ("map<string, M> a = 1;", spelled_out, true, true),
        (
            "option (x) = 1; option (y) = {a: 1};",
            "option (y) = {a:1}; option (x) = 1;",
            true,
            true,
        ),
        ("M a = 1; M b = 2;", "M b = 2; M a = 1;", false, true),
        ("enum E { A = 0; B = 1; C = 2; }", "enum E { A = 0; C = 2; B = 1; }", false, true),
        ("message A {} message B {}", "message B {} message A {}", false, false),
        ("M a = 1;", "M a = 1 [json_name = 'b'];", false, false),
        ("M a = 1;", "M a = 1 [deprecated = true];", false, false),
        ("bool a = 1;", "optional bool a = 1;", false, false),
        ("oneof o { option (x) = 1; M a = 1; }", "oneof o { M a = 1; }", false, false),
    ];
    for (left, right, is_same, is_same_normalized) in cases {
        let [one, other] =
            [left, right].map(|fields| schema(&format!("message M {{ {fields} }}")));
        assert_eq!(one.identity() == other.identity(), is_same, "{right}");
        assert_eq!(
            one.normalized_text() == other.normalized_text(),
            is_same_normalized,
            "{right}"
        );
    }
}

#[test]
fn spelling_covers_qualified_names_maps_and_the_order_of_options() {
    use Spelling::{Different, Same, Unknown};
    let spelled_out = "repeated .M.AEntry a = 1; \
        message AEntry { option map_entry = true; string key = 1; bool value = 2; }";
    let map = "map<string, bool> a = 1;";
    let options = "option (x) = 1; option (y) = 2;";
    // Two bodies of a message. The second is compared as text, and then as a descriptor.
    let cases = [
        ("M a = 1; // A comment\n", "M   a=1;", Same, Different),
        (".M a = 1;", "M a = 1;", Different, Same),
        (map, spelled_out, Different, Different),
        (options, "option (y) = 2; option (x) = 1;", Different, Unknown),
        ("bool a_b = 1;", "bool a_b = 1 [json_name = 'aB'];", Unknown, Same),
    ];
    for (left, right, as_text, as_descriptor) in cases {
        let [one, other] = [left, right].map(|body| schema(&format!("message M {{ {body} }}")));
        assert_eq!(other.spelling(&one), as_text, "{right}");
        let compiled = from_descriptor(&descriptor(&other)).unwrap();
        assert_eq!(compiled.spelling(&one), as_descriptor, "{right}");
        // The text that is stored for a descriptor does not show how its client wrote a map.
        let stored = schema(compiled.text());
        assert_ne!(
            schema(&format!("message M {{ {} }}", right.replace("M ", ".M "))).spelling(&stored),
            Different
        );
    }
}

#[test]
fn imports_come_from_references_and_built_in_files() {
    for (name, _) in built_in::FILES {
        schema(&format!("import '{name}';"));
    }
    let user = "import 'c'; message M { A a = 1; }";
    let [a, b] = [("a", "message A {}"), ("b", "import public 'a';")];
    let linked = with_files(user, &[a, b, ("c", "import public 'b';")]).unwrap();
    assert_eq!(descriptor(&linked).dependency, ["c"]);
    with_files(user, &[a]).unwrap();
    assert_refused(with_files(user, &[a, ("c", "import 'a';")]), "not defined");
    assert_refused(with_files(user, &[("c", "import public 'c';")]), "\"c\" is unknown");
    let [old, new] = ["message A { bool x = 1; }", "message A { float x = 1; }"]
        .map(|imported| with_files(user, &[("c", imported)]).unwrap());
    assert!(new.check_reads(&old)[0].to_string().contains("A.x"));
}

#[test]
fn changes_are_judged_by_field_number_and_encoding() {
    // The writer's message, the reader's, and a part of the problem.
    let cases = [
        ("int32 a = 1; M b = 2;", "uint64 renamed = 1; M c = 3;", ""),
        ("int32 a = 1;", "optional E a = 1; enum E { A = 0; }", ""),
        ("string a = 1;", "repeated bytes a = 1;", ""),
        ("map<int32, M> a = 1;", "map<int64, M> b = 1;", ""),
        ("M a = 1;", "oneof o { M a = 1; M b = 2; }", ""),
        ("oneof o { M a = 1; M b = 2; }", "oneof p { M a = 1; M b = 2; }", ""),
        ("int32 a = 1;", "sint32 a = 1;", "field 1 is sint32 for the reader, but int32"),
        ("float a = 1;", "double a = 1;", "double"),
        ("repeated int32 a = 1;", "int32 a = 1;", "repeated int32"),
        ("int32 a = 1;", "repeated int32 a = 1;", ""),
        ("optional int32 a = 1;", "repeated int32 a = 1;", "repeated int32"),
        ("M a = 1;", "bytes a = 1;", "bytes"),
        ("M a = 1;", "N a = 1; message N {}", "M.N for the reader"),
        ("map<int32, M> a = 1;", "map<string, M> a = 1;", "key"),
        ("message N {}", "", "lacks this message"),
        ("M a = 1; M b = 2;", "oneof o { M a = 1; M b = 2; }", "both a and b"),
        ("oneof o { M a = 1; } M b = 2;", "oneof o { M a = 1; M b = 2; }", "both a and b"),
        ("oneof o { M a = 1; M b = 2; }", "oneof o { M a = 1; }", "oneof o lacks"),
        ("M a = 1;", "required M a = 1;", "requires"),
        ("required M a = 1;", "", "lacks this required"),
        ("extensions 1; extend M { optional M e = 1; }", "bool e = 1;", "no rule"),
    ];
    for (writer, reader, expected) in cases {
        let [old, new] = [writer, reader].map(|body| {
            let syntax = if body.contains("required") || body.contains("extend") { 2 } else { 3 };
            schema(&format!("syntax = 'proto{syntax}'; message M {{ {body} }}"))
        });
        let found: String = new.check_reads(&old).iter().map(ToString::to_string).collect();
        assert_eq!(found.is_empty(), expected.is_empty(), "{reader}: {found}");
        assert!(found.contains(expected), "{reader}: {found}");
    }
    assert_eq!(schema("package a;").check_reads(&schema("package b;")).len(), 1);
}

fn to_json(schema: &ProtobufSchema, bytes: &[u8]) -> Result<Value, Error> {
    Ok(schema.decode(bytes, &mut |_| None)?.to_value())
}

#[test]
fn imported_message_may_change_its_package() {
    let importing = |package: &str, body: &str| {
        let file = format!("package {package}; message A {{ {body} }}");
        let user = format!("import 'a'; message M {{ {package}.A a = 1; }}");
        with_files(&user, &[("a", &file)]).unwrap()
    };
    let old = importing("one", "bool x = 1; message B {}");
    assert!(importing("two", "bool x = 1; message B {}").check_reads(&old).is_empty());
    assert_eq!(importing("two", "float x = 1; message B {}").check_reads(&old).len(), 1);
    assert_eq!(importing("one", "bool x = 1;").check_reads(&old).len(), 1);
}

#[test]
fn records_begin_with_their_message_indexes() {
    let shop = schema(SHOP);
    let cases: [(_, _, &[u8]); 3] = [
        (None, json!({"by_name": {}, "card": "7"}), &[0, 24, 7]),
        (Some("shop.Other"), json!({"line": {"count": 0}}), &[2, 2, 10, 0]),
        (Some("Order.Line"), json!({"count": 3}), &[4, 0, 4, 8, 3]),
    ];
    for (message, value, bytes) in cases {
        assert_eq!(shop.encode(message, &value).unwrap(), bytes);
        assert_eq!(to_json(&shop, bytes).unwrap(), value);
    }
    for bytes in [&[][..], &[1], &[2, 4], &[254, 255, 255, 127, 0], &[0, 10, 255, 255, 127]] {
        assert!(to_json(&shop, bytes).is_err(), "{bytes:?}");
    }
    let legacy = schema(LEGACY);
    let value = json!({"a": "AQ==", "part": [{"c": 1.5}]});
    assert_eq!(to_json(&legacy, &legacy.encode(None, &value).unwrap()).unwrap(), value);
    assert_refused(legacy.encode(None, &json!({})), "M.a is missing");
    assert_refused(shop.encode(Some("Nope"), &json!({})), "shop.Order, shop.Other");
    assert_refused(shop.encode(None, &json!({"typo": 1})), "typo");
    assert_refused(shop.encode(Some("Other"), &json!({"line": {"count": []}})), "line.count");
}

#[test]
fn faulty_custom_options_are_set_aside() {
    let rules = "import 'google/protobuf/descriptor.proto'; package v;
        message Text { int32 min = 1; int32 max = 2; } message Rules { Text text = 1; }
        extend google.protobuf.FieldOptions { Rules rules = 5000; }";
    let with_options = |options: &str| {
        let body = format!(
            "import 'v'; import 'confluent/meta.proto'; /* = [ */
             message M {{ string a = 1 [(confluent.field_meta).tags = 'PII = [', {options}]; }}"
        );
        with_files(&body, &[("v", rules)])
    };
    for options in [
        "(v.rules) = { text: [{ min: 1 }, { max: 5 }] }",
        "(v.rules) = { text: { min: 1 } }, (v.rules) = { text: { max: 5 } }",
        "(v.rules).unknown = 1",
        "(v.rules) = [1, [2], ']']",
    ] {
        let faulty = with_options(options).unwrap();
        let decoded = faulty.decode(b"\0\x0a\x01x", &mut |_| None).unwrap();
        assert_eq!(decoded.to_value(), json!({"a": "x"}));
        assert!(String::from_utf8_lossy(&faulty.file.serialize()).contains("PII = ["));
        with_files(&faulty.normalized_text(), &[("v", rules)]).unwrap();
    }
    with_options("(confluent.field_meta).unknown = 1").unwrap();
    assert_refused(with_options("deprecated = 5"), "bool");
}

#[test]
fn mistakes_are_reported_with_their_line() {
    for body in ["\nmessage {", "\nmessage M { N n = 1; }", "\nimport '/etc/passwd';"] {
        let error = with_files(body, &[]).unwrap_err();
        assert!(matches!(error, Error::InvalidSchema { line: Some(2), .. }), "{error:?}");
    }
    for (text, expected) in
        [("", "empty"), ("nonsense", "base64"), ("edition = '2023';", "proto3")]
    {
        assert_refused(ProtobufSchema::parse(text, &[]), expected);
    }
}

#[test]
fn hostile_text_is_refused() {
    let option = "import 'google/protobuf/descriptor.proto'; message R { R r = 1; } \
                  extend google.protobuf.FileOptions { R r = 5000; } option (r)";
    let cases = [
        ("message M {".repeat(5000), "nested"),
        (format!("{option} = {{ {} }};", "r <".repeat(5000)), "nested"),
        (format!("{option}{} = {{}};", ".r".repeat(5000)), "nested"),
        (format!("package {};", "a".repeat(100_000)), "longer"),
        (format!("// {}", "é".repeat(100_000)), "split it"),
        ("message M { reserved 1 to 9, 9; }".to_owned(), "twice"),
        ("message M { option map_entry = true; }".to_owned(), "not a valid map"),
        ("import public 'default';".to_owned(), "unknown"),
    ];
    for (body, expected) in cases {
        assert_refused(with_files(&body, &[]), expected);
    }
    let line = "éa".repeat(1500);
    let innermost = format!("// {line}\noption (x) = '{line}';{}", " ".repeat(100_000));
    schema(&format!("{}{innermost}{}", "message M {".repeat(31), "}".repeat(31)));
    schema(&format!("{option} = {{ {}{} }};", "r <".repeat(31), ">".repeat(31)));
}

#[test]
fn hostile_descriptors_do_not_overflow_the_stack() {
    let mut file = descriptor(&schema(LEGACY));
    file.message_type[0].field[2].type_name = Some(".M".to_owned());
    assert_refused(from_descriptor(&file), "group");
    for _ in 0..95 {
        let name = Some("M".to_owned());
        let nested_type = file.message_type;
        file.message_type = vec![DescriptorProto { name, nested_type, ..Default::default() }];
    }
    assert_refused(from_descriptor(&file), "nested");
}

#[test]
fn deep_and_expanding_records_are_refused() {
    let schema = schema(
        "import 'google/protobuf/any.proto';
         message M { M m = 1; google.protobuf.Any any = 2; repeated M list = 3; }",
    );
    let field = |number, data: Vec<u8>| {
        let mut bytes = Vec::new();
        encoding::bytes::encode(number, &data, &mut bytes);
        bytes
    };
    let decode = |data: Vec<u8>| to_json(&schema, &[vec![0], data].concat());
    let url = field(1, b"type.googleapis.com/M".to_vec());
    let pack = |inner, _| field(2, [url.clone(), field(2, inner)].concat());
    for data in [(0..63).fold(vec![], |inner, _| field(1, inner)), (0..32).fold(vec![], pack)] {
        schema.encode(None, &decode(data).unwrap()).unwrap();
    }
    assert_refused(decode((0..1000).fold(vec![], |inner, _| field(1, inner))), "nested");
    assert_refused(decode((0..1000).fold(vec![], pack)), "nested");
    assert_refused(decode(field(3, vec![]).repeat(500_000)), "too many");
    let deep = (0..120).fold(json!({}), |inner, _| json!({"m": inner}));
    assert_refused(schema.encode(None, &deep), "nested");
}

#[test]
fn long_enum_symbols_count_towards_the_size_of_a_record() {
    let symbol = "A".repeat(500);
    let schema = schema(&format!("message M {{ repeated E e = 1; }} enum E {{ {symbol} = 0; }}"));
    let decode = |count| {
        let mut bytes = vec![0];
        encoding::bytes::encode(1, &vec![0_u8; count], &mut bytes);
        to_json(&schema, &bytes)
    };
    assert_eq!(decode(1), Ok(json!({"e": [symbol]})));
    assert_refused(decode(300_000), "too many");
}

#[test]
fn invalid_import_path_is_explained() {
    assert_refused(with_files("import './c.proto';", &[]), "the path of an import");
    let group = "syntax = 'proto2'; message M { optional group lower = 1 {} }";
    assert_refused(with_files(group, &[]), "invalid group name");
}

#[test]
fn stored_schema_is_usable_without_a_file_that_only_its_options_need() {
    let text = proto3("import 'v.proto'; message M { string a = 1 [(v.rules).min = 1]; }");
    let stored = ProtobufSchema::parse(&text, &[]).unwrap();

    assert_eq!(descriptor(&stored).dependency, ["v.proto"]);
    assert_eq!(stored.encode(None, &serde_json::json!({"a": "x"})).unwrap(), b"\0\x0a\x01x");
    assert!(stored.check_new().unwrap_err().to_string().contains("\"v.proto\" is unknown"));

    let needs_type = proto3("import 'v.proto'; message M { v.T a = 1; }");
    assert_refused(ProtobufSchema::parse(&needs_type, &[]), "\"v.proto\" is unknown");
}
