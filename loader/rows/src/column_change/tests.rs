use super::*;

/// Reads columns such as `a|int64` and `b|string|alias`.
fn schema(columns: &[&str]) -> TableSchema {
    let column = |text: &&str| {
        let mut parts = text.split('|');
        let name = parts.next().unwrap();
        let mut column = Column::new(name, parts.next().unwrap().parse().unwrap());
        column.aliases.extend(parts.map(str::to_owned));
        column
    };
    let mut schema = TableSchema::new(columns.iter().map(column).collect());
    schema.rest_column = Some("_rest".to_owned());
    schema
}

fn found(old: &[&str], leftover: Option<(Kind, &str)>, target: &[&str]) -> String {
    let mut leftovers = Untaken::default();
    if let Some((kind, path)) = leftover {
        leftovers.add(kind, path, 1, || None);
    }
    let describe = |change: ColumnChange| {
        let from = change.from.unwrap_or_default();
        format!("{}({from}){:?}", change.column, change.takes)
    };
    let changes = changes(&schema(old), &leftovers, &schema(target));
    changes.into_iter().map(describe).collect()
}

#[test]
fn rows_need_a_change_only_if_a_type_differs_or_a_value_would_move() {
    let rest = |path| Some((Kind::RestFields, path));
    let misfit = Some((Kind::MisfitValues, "a"));
    let blank = Some((Kind::EmptyFields, "b"));
    let a = ["a|int64"];

    assert_eq!(found(&a, None, &["a|float64"]), "a(int64){}");
    assert_eq!(found(&a, misfit, &["a|float64"]), r#"a(int64){"a"}"#);
    assert_eq!(found(&a, misfit, &a), "");
    for (container, differs) in [("list", false), ("map", true)] {
        let old = format!("a|{container}<struct<x: int64, z: int64>>");
        let new = format!("a|{container}<struct<y: int64, z: int64>>");
        assert_eq!(!found(&[&old], None, &[&new]).is_empty(), differs);
    }
    assert_eq!(found(&a, None, &[]), "");

    assert_eq!(found(&a, None, &["a|int64|b"]), "");
    assert_eq!(found(&a, rest("b"), &["a|int64|b"]), r#"a(){"b"}"#);
    let both = ["a|int64", "b|int64"];
    assert_eq!(found(&both, None, &["a|int64|b"]), r#"a(){"b"}"#);

    assert_eq!(found(&a, rest("c"), &both), "");
    assert_eq!(found(&a, rest(OTHERS), &both), r#"b(){"b"}"#);
    assert_eq!(found(&a, blank, &both), "");
    assert_eq!(found(&a, blank, &["b|string"]), r#"b(){"b"}"#);

    let small = ["s|struct<x: int64>"];
    let large = ["s|struct<x: int64, y: int64>"];
    assert_eq!(found(&small, None, &large), "");
    assert_eq!(found(&small, rest("s.y"), &large), r#"s(){"s"}"#);
}

#[test]
fn an_old_column_keeps_its_place_unless_another_takes_its_field() {
    let old = schema(&["a|int64", "dropped|string", "b|int64"]);
    let new = overlaid(&old, &schema(&["new|date", "a|float64|b"]), &old);

    assert_eq!(
        new.columns,
        schema(&["a|float64|b", "dropped|string", "new|date"]).columns
    );
    assert_eq!(new.file_order.last().unwrap(), "new");
}

#[test]
fn a_change_to_one_field_of_a_struct_does_not_alter_the_others() {
    let old = schema(&["s|struct<ts: int64, n: int64>"]);
    let target = schema(&["s|struct<ts: int64, n: float64>"]);
    let change = &changes(&old, &Untaken::default(), &target)[0];

    assert!(alters(change, &old, &target, "s.n"));
    assert!(!alters(change, &old, &target, "s.ts"));
}

#[test]
fn a_struct_and_the_column_of_one_of_its_paths_give_each_other_their_values() {
    let with_path = |outer: &[&str], inner: &str| {
        let mut both = schema(&[outer, &[inner]].concat());
        both.columns.last_mut().unwrap().field = Some("u.age".to_owned());
        both.paths.insert("u.age".to_owned());
        both
    };
    let outcome = |old: &TableSchema, target: &TableSchema| {
        let [change] = &changes(old, &Untaken::default(), target)[..] else {
            panic!("{old:?} needs one change");
        };
        let new = overlaid(old, target, target);
        assert!(PathLayout::of(&new).is_ok());
        format!(
            "{:?} {:?} {}",
            change.takes,
            change.replaces,
            new.columns.len()
        )
    };

    let old = with_path(&["u|struct<id: int64>"], "u_age|int64");
    for (column, expected) in [
        ("u|struct<id: int64, age: int64>", r#"{"u"} {} 2"#),
        ("u|struct<id: int64, age: string>", r#"{"u"} {"u_age"} 1"#),
        ("u|json", r#"{"u"} {"u_age"} 1"#),
    ] {
        assert_eq!(outcome(&old, &schema(&[column])), expected);
    }

    let target = with_path(&[], "age|string");
    for column in ["u|json", "u|struct<age: int64>"] {
        assert_eq!(outcome(&schema(&[column]), &target), r#"{"u.age"} {"u"} 1"#);
    }
}

#[test]
fn a_column_for_a_former_alias_takes_nothing_from_the_column_that_had_it() {
    let old = ["zip|string|postal"];
    assert_eq!(found(&old, None, &["zip|string", "postal|string"]), "");
    assert_eq!(
        found(&old, None, &["postal|string"]),
        r#"postal(){"postal"}"#
    );
}

#[test]
fn bytes_unions_and_numbers_in_times_need_the_topics_schema() {
    for (old, new, expected) in [
        ("binary", "string", true),
        ("struct<at: int64>", "struct<at: timestamp_us>", true),
        ("date", "int32", true),
        ("string", "timestamp_us", false),
        ("list<int64>", "list<float64>", false),
    ] {
        let found = needs_schema(&old.parse().unwrap(), &new.parse().unwrap());
        assert_eq!(found, expected, "{old} to {new}");
    }
}
