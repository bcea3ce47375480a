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
