//! Tests of the parts that the comparison with Java Avro in `tests/e2e/avro` does not reach.

use serde_json::json;

use crate::binary::{Malformed, Reader, put_long};
use crate::framing::{SchemaId, WireFormat};
use crate::logical::Decimal;
use crate::schema::{Schema, SchemaText, normalised, parse_json};
use crate::{compatibility, from_json, to_json};

fn parse(schema: impl Into<serde_json::Value>) -> Schema {
    SchemaText::new(schema.into().to_string()).parse().unwrap()
}

fn encode(schema: &Schema, json: &str) -> Result<Vec<u8>, String> {
    let mut datum = Vec::new();
    from_json::encode(schema, json, &mut datum).map_err(|misfit| misfit.to_string())?;
    Ok(datum)
}

#[test]
fn longs_keep_all_bits_and_an_eleventh_byte_is_refused() {
    let patterns = (0..64).flat_map(|shift| {
        [
            i64::MAX >> shift,
            i64::MIN >> shift,
            0x5a3c_96e1_7b2d_48f5 >> shift,
        ]
    });
    for value in patterns {
        let mut bytes = Vec::new();
        put_long(&mut bytes, value);
        assert_eq!(Reader::new(&bytes).long(), Ok(value));
        let followed = [bytes.as_slice(), &[0x55; 9]].concat();
        let mut from = Reader::new(&followed);
        assert_eq!((from.long(), from.rest().len()), (Ok(value), 9));
        assert_eq!(
            Reader::new(&bytes[..bytes.len() - 1]).long(),
            Err(Malformed::Truncated)
        );
    }
    let bit_65 = [[0xff; 9].as_slice(), &[2]].concat();
    assert_eq!(Reader::new(&bit_65).long(), Err(Malformed::Overlong));
    assert_eq!(Reader::new(&[0x80; 11]).long(), Err(Malformed::Overlong));
}

#[test]
fn a_byte_that_is_not_utf8_is_found_at_every_place() {
    for (length, at) in (1..40_u8).flat_map(|length| (0..length).map(move |at| (length, at))) {
        let mut bytes = vec![b'a'; usize::from(length) + 1];
        (bytes[0], bytes[usize::from(at) + 1]) = (2_u8 * length, 0x80);
        assert_eq!(Reader::new(&bytes).string_bytes(), Err(Malformed::Utf8));
    }
}

#[test]
fn json_survives_the_way_through_a_datum() {
    let logical = |base: &str, name: &str| json!({ "type": base, "logicalType": name });
    let fixed = |size, name| json!({"type": "fixed", "name": "F", "size": size, "logicalType": name, "precision": 4});
    let decimal = json!({"type": "bytes", "logicalType": "decimal", "precision": 50, "scale": 2});
    let strings = json!({"type": "map", "values": "string"});
    for (schema, text) in [
        (json!("string"), r#""a\"\né""#),
        (json!("bytes"), r#""AP8=""#),
        (json!("float"), "0.1"),
        (json!("double"), r#""-Infinity""#),
        (json!(["null", "int", "long"]), r#"{"long":5}"#),
        (json!(["null", strings]), r#"{"map":"x"}"#),
        (
            json!({"type": "array", "items": ["null", "int"]}),
            "[1,null]",
        ),
        (logical("int", "date"), r#""1969-12-31""#),
        (logical("int", "time-millis"), r#""23:59:59.999""#),
        (
            logical("long", "timestamp-micros"),
            r#""1969-12-31T23:59:59.999999Z""#,
        ),
        (logical("long", "timestamp-millis"), "9223372036854775807"),
        (
            logical("long", "local-timestamp-nanos"),
            r#""2026-01-02T03:04:05.000000006""#,
        ),
        (
            decimal,
            r#""-123456789012345678901234567890123456789012345678.01""#,
        ),
        (fixed(8, "decimal"), r#""-5""#),
        (
            fixed(12, "duration"),
            r#"{"months":1,"days":2,"millis":4294967295}"#,
        ),
        (
            fixed(16, "uuid"),
            r#""00010203-0405-0607-0809-0a0b0c0d0e0f""#,
        ),
    ] {
        let schema = parse(schema);
        let datum = encode(&schema, text).unwrap();
        assert_eq!(to_json::datum(&schema, &datum).unwrap(), text);
    }
}

#[test]
fn json_that_does_not_fit_is_named() {
    let schema = parse(json!({"type": "record", "name": "R", "fields": [
        {"name": "n", "type": "int"},
        {"name": "at", "type": ["null", {"type": "long", "logicalType": "timestamp-millis"}], "default": null},
    ]}));
    assert_eq!(encode(&schema, r#" {"n": 1} "#), Ok(vec![2, 0]));
    assert_eq!(
        encode(&schema, r#"{"at": {"long": 1}, "n": 1}"#),
        Ok(vec![2, 2, 2])
    );
    for (text, problem) in [
        ("{}", "`n` is missing"),
        (r#"{"n": 1.0}"#, "`n` is not a valid int: 1.0"),
        (r#"{"n": 2147483648}"#, "`n` is not a valid int"),
        (r#"{"n": 1, "n": 2}"#, "`n` appears twice"),
        (r#"{"n": 1, "m": 2}"#, "`m` is not a field"),
        (
            r#"{"n": 1, "at": "2026-01-01T00:00:00.0001Z"}"#,
            "`at` is not a valid timestamp-millis",
        ),
        (r#"{"n": 1} x"#, "is not JSON"),
    ] {
        let found = encode(&schema, text).unwrap_err();
        assert!(found.contains(problem), "{text}: {found}");
    }
}

#[test]
fn a_plain_number_takes_the_branch_that_rounds_least() {
    let schema = parse(json!(["float", "double", "long"]));
    for (text, printed) in [
        ("16777217", r#"{"long":16777217}"#),
        ("0.1", r#"{"double":0.1}"#),
        (r#"{"float":1}"#, r#"{"float":1.0}"#),
    ] {
        assert_eq!(
            to_json::datum(&schema, &encode(&schema, text).unwrap()).unwrap(),
            printed
        );
    }
}

#[test]
fn decimals_are_exact_or_refused() {
    let decimal = Decimal {
        precision: 4,
        scale: 2,
    };
    let through = |text| decimal.text(&decimal.parse(text)?);
    for (text, expected) in [
        ("1.5", "1.50"),
        ("-0.010", "-0.01"),
        ("9999e-2", "99.99"),
        ("0e9", "0.00"),
    ] {
        assert_eq!(through(text).as_deref(), Some(expected));
    }
    for wrong in ["100", "0.001", "", ".", "1e", "1e2000000000", "0x1", "--1"] {
        assert_eq!(decimal.parse(wrong), None, "{wrong}");
    }
    assert_eq!(decimal.text(&[0x27, 0x10]), None);
}

#[test]
fn mistakes_in_a_schema_are_named() {
    let record = |field| json!({"type": "record", "name": "R", "fields": [field]}).to_string();
    for (text, problem) in [
        ("<html>".to_owned(), "not JSON"),
        (
            record(json!({"name": "a", "type": "integer"})),
            "field `a`: the type `integer` is not defined",
        ),
        (
            record(json!({"name": "a", "type": ["int", "int"]})),
            "`int` twice",
        ),
        (
            record(json!({"name": "a", "type": "int", "default": "1"})),
            "default of field `a`",
        ),
        (
            record(json!({"name": "a", "type": "R", "default": {}})),
            "nested too deeply",
        ),
        (
            record(json!({"name": "a-b", "type": "int"})),
            "`a-b` is not a valid name",
        ),
        (
            record(json!({"name": "a", "type": "int", "doc": "x".repeat(5_000_000)})),
            "the limit is 4 MiB",
        ),
    ] {
        let checked = SchemaText::new(text)
            .parse()
            .and_then(|schema| schema.validate());
        let found = checked.unwrap_err().to_string();
        assert!(found.contains(problem), "{found}");
    }
}

/// Each record contains the one before it `fields` times.
fn chain(length: usize, fields: usize) -> SchemaText {
    let link = |n: usize| {
        let inner = if n == 0 {
            "null".to_owned()
        } else {
            format!("R{}", n - 1)
        };
        let fields: Vec<_> = (0..fields)
            .map(|f| json!({"name": format!("f{f}"), "type": inner}))
            .collect();
        json!({"type": "record", "name": format!("R{n}"), "fields": fields}).to_string()
    };
    SchemaText {
        text: link(length),
        references: (0..length).map(link).collect(),
    }
}

#[test]
fn small_inputs_cannot_take_endless_time_or_stack() {
    assert!(
        chain(10_000, 1)
            .parse()
            .unwrap_err()
            .to_string()
            .contains("128 deep")
    );
    for (space, problem) in [(500_000, "the limit is 1024"), (1_000, "more than 16 MiB")] {
        let repeating = json!({"type": "fixed", "size": 1, "name": "F", "namespace": "n".repeat(space), "aliases": vec!["a"; 100_000]});
        let refused = SchemaText::new(repeating.to_string()).parse().unwrap_err();
        assert!(refused.to_string().contains(problem), "{refused}");
    }
    let doubling = chain(100, 2).parse().unwrap();
    assert_eq!(to_json::datum(&doubling, &[]), Err(Malformed::TooMany));
    assert_eq!(compatibility::check(&doubling, &doubling), Ok(()));

    let list = parse(
        json!({"type": "record", "name": "L", "fields": [{"name": "next", "type": ["null", "L"]}]}),
    );
    assert_eq!(
        to_json::datum(&list, &[2; 100_000]),
        Err(Malformed::TooDeep)
    );
    let nulls = parse(json!({"type": "array", "items": "null"}));
    let mut endless = Vec::new();
    put_long(&mut endless, i64::MAX);
    let skipped = to_json::skip(&nulls, nulls.root(), &mut Reader::new(&endless));
    assert_eq!(skipped, Err(Malformed::TooMany));
}

#[test]
fn a_small_value_is_printed_after_a_large_one() {
    let (schema, mut text) = (parse(json!("string")), String::new());
    let datum = [
        encode(&schema, &json!("x".repeat(9 << 20)).to_string()).unwrap(),
        vec![0],
    ]
    .concat();
    let mut from = Reader::new(&datum);
    for _ in 0..2 {
        to_json::print(&schema, schema.root(), &mut from, &mut text).unwrap();
    }
    assert!(text.ends_with(r#"x""""#));
}

#[test]
fn normalisation_ignores_spelling_and_keeps_meaning() {
    let one = r#"{"fields": [{"type": {"type": "int"}, "name": "n", "default": 1},
        {"name": "next", "type": ["null", "a.R"]}], "name": "a.R", "type": "record"}"#;
    let other = r#"{"type":"record","name":"R","namespace":"a","fields":[{"name":"n","type":"int","default":1},{"name":"next","type":["null","R"]}]}"#;
    assert_eq!(normalised(one).unwrap(), other);
    assert_eq!(normalised(other).unwrap(), other);
}

#[test]
fn each_framing_finds_its_id_and_names_a_foreign_value() {
    let split = |framing: WireFormat, value: &[u8], header: Option<(&str, &[u8])>| {
        let headers = header.map(|(name, content)| (name.as_bytes(), Some(content)));
        let (id, datum) = framing.split(value, headers)?;
        Ok::<_, String>((id, datum.to_vec()))
    };
    for (framing, id, length) in [
        (WireFormat::Confluent, SchemaId::Number(258), 5),
        (WireFormat::ApicurioGlobal8, SchemaId::Global(1 << 40), 9),
        (WireFormat::ApicurioContent4, SchemaId::Number(7), 5),
        (WireFormat::ApicurioGlobal4, SchemaId::Global(7), 5),
        (WireFormat::ApicurioContent8, SchemaId::Number(1 << 40), 9),
        (WireFormat::SingleObject, SchemaId::Fingerprint(9), 10),
    ] {
        let prefix = framing.prefix_of(id).unwrap();
        assert_eq!(prefix.len(), length);
        assert_eq!(
            split(framing, &[&prefix[..], b"x"].concat(), None),
            Ok((id, b"x".to_vec()))
        );
        assert!(split(framing, &prefix[..length - 1], None).is_err());
        assert!(
            split(framing, b" {}", None)
                .unwrap_err()
                .contains("looks like JSON")
        );
    }
    let guid = SchemaId::Guid(uuid::Uuid::from_bytes([1; 16]));
    let found = split(
        WireFormat::Confluent,
        b"\0",
        Some(("__value_schema_id", &[1; 17])),
    );
    assert_eq!(found, Ok((guid, vec![0])));
    assert!(
        split(
            WireFormat::Confluent,
            &[0; 9],
            Some(("__value_schema_id", &[1; 3]))
        )
        .is_err()
    );
    let header = Some(("apicurio.value.globalId", &[0, 0, 0, 0, 0, 0, 0, 3][..]));
    assert_eq!(
        split(WireFormat::ApicurioGlobal8, b"", header),
        Ok((SchemaId::Global(3), vec![]))
    );
}

#[test]
fn the_json_of_a_schema_may_have_comments() {
    let text = "\u{feff}/* Licence: \"A\" */ {\"a\": // one\r[1, -2.5e3 /**/, \"/*\\\\\", \"//\\\"\"], \"b\": {}} // end";
    let expected = json!({"a": [1, -2.5e3, "/*\\", "//\""], "b": {}});
    assert_eq!(parse_json(text), Ok(expected));
    for (wrong, problem) in [
        ("[1,]", "a value at line 1 column 4"),
        ("[1\n 2]", "`,` or `]` at line 2 column 2"),
        ("{1: 2}", "a key"),
        ("{\"a\" 2}", "`:`"),
        ("1 /* open", "`*/`"),
        ("\"open", "a value"),
        ("1 2", "the end"),
        ("", "a value"),
    ] {
        let found = parse_json(wrong).unwrap_err().to_string();
        assert!(found.contains(problem), "{wrong}: {found}");
    }
}

#[test]
fn records_nest_up_to_the_limit_which_is_named() {
    let nested = |depth: usize| {
        let open = |n| format!(r#"{{"type":"record","name":"R{n}","fields":[{{"name":"f","type":"#);
        let opened: String = (0..depth).map(open).collect();
        SchemaText::new(format!(r#"{opened}"int"{}"#, "}]}".repeat(depth)))
    };
    let deepest = nested(128);
    let schema = deepest.parse().unwrap();
    assert!(schema.decodes_like(&SchemaText::new(deepest.inlined().unwrap()).parse().unwrap()));
    let arrays =
        SchemaText::new(r#"{"type":"array","items":"#.repeat(500) + r#""int""# + &"}".repeat(500));
    assert_eq!(normalised(&arrays.text).unwrap(), arrays.text);
    for text in [nested(129), nested(10_000), arrays] {
        let refused = text.parse().unwrap_err().to_string();
        assert!(refused.contains("the limit for nesting"), "{refused}");
    }
}

#[test]
fn a_name_is_ambiguous_only_if_it_is_used_after_two_different_definitions() {
    let money = |size: usize| json!({"type": "fixed", "name": "Money", "size": size}).to_string();
    for (references, text, expected) in [
        ([money(1), money(2)], r#""Money""#.to_owned(), Some("Money")),
        ([money(1), money(1)], r#""Money""#.to_owned(), None),
        ([money(1), money(2)], money(3), None),
    ] {
        let references = references.into();
        let schema = SchemaText { text, references }.parse().unwrap();
        assert_eq!(schema.ambiguous_name(), expected);
    }
}

#[test]
fn inlining_defines_each_type_at_its_first_use() {
    let text = |value: serde_json::Value| value.to_string();
    let unit = json!({"type": "enum", "name": "Unit", "symbols": ["A"], "aliases": ["m.Old"]});
    let money =
        json!({"type": "record", "name": "m.Money", "fields": [{"name": "unit", "type": unit}]});
    let bill = |unit: serde_json::Value, money: serde_json::Value| {
        text(
            json!({"type": "record", "name": "Bill", "namespace": "shop", "fields": [
                {"name": "unit", "type": unit},
                {"name": "all", "type": {"type": "array", "items": ["null", money]}},
            ]}),
        )
    };
    let referring = SchemaText {
        text: bill(json!("m.Unit"), json!({"type": "m.Money"})),
        references: vec![text(money)],
    };
    let whole = bill(
        json!({"type": "enum", "name": "Unit", "namespace": "m", "symbols": ["A"], "aliases": ["Old"]}),
        json!({"type": "record", "name": "m.Money", "fields": [{"name": "unit", "type": "Unit", "order": "ASCENDING"}]}),
    );
    assert_eq!(referring.inlined(), normalised(&whole));
}

#[test]
fn all_defaults_of_a_reader_share_one_limit() {
    let mut doubling = json!({"type": "record", "name": "D0", "fields": []});
    for n in 1..=14 {
        doubling = json!({"type": "record", "name": format!("D{n}"), "fields": [
            {"name": "a", "type": doubling, "default": {}},
            {"name": "b", "type": format!("D{}", n - 1), "default": {}},
        ]});
    }
    let more = (0..700).map(|n| json!({"name": format!("f{n}"), "type": "D14", "default": {}}));
    let fields: Vec<_> = more
        .chain([json!({"name": "d", "type": doubling})])
        .collect();
    let schema = parse(json!({"type": "record", "name": "R", "fields": fields}));
    let refused = schema.validate_as_reader().unwrap_err().to_string();
    assert!(refused.contains("the limit of 2000000 steps"), "{refused}");
}
