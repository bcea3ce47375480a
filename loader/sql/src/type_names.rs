//! Replaces Arrow's names of types in the engine's messages with those that a statement uses.

/// Each name with its replacement, and true if the parentheses after it are dropped.
const NAMES: [(&str, &str, bool); 33] = [
    ("Utf8", "text", false),
    ("Utf8View", "text", false),
    ("LargeUtf8", "json", false),
    ("Binary", "bytea", false),
    ("BinaryView", "bytea", false),
    ("LargeBinary", "bytea", false),
    ("FixedSizeBinary", "bytea", true),
    ("Boolean", "boolean", false),
    ("Null", "null", false),
    ("Int8", "tinyint", false),
    ("Int16", "smallint", false),
    ("Int32", "integer", false),
    ("Int64", "bigint", false),
    ("UInt8", "tinyint unsigned", false),
    ("UInt16", "smallint unsigned", false),
    ("UInt32", "integer unsigned", false),
    ("UInt64", "bigint unsigned", false),
    ("Float32", "real", false),
    ("Float64", "double", false),
    ("Decimal128", "decimal", false),
    ("Decimal256", "decimal", false),
    ("Date32", "date", false),
    ("Date64", "date", false),
    ("Time32", "time", true),
    ("Time64", "time", true),
    ("Timestamp", "timestamp", true),
    ("Duration", "interval", true),
    ("Interval", "interval", true),
    ("List", "list", true),
    ("LargeList", "list", true),
    ("FixedSizeList", "list", true),
    ("Struct", "struct", true),
    ("Map", "map", true),
];

/// The words after which the engine quotes a value from the data.
const BEFORE_VALUE: &str = "string '";

pub(crate) fn in_sql(message: &str) -> String {
    let (mut renamed, mut rest) = (String::new(), message);
    while !rest.is_empty() {
        // A word is one piece, and so is a quoted value or any other character.
        let length = match renamed.ends_with(BEFORE_VALUE) {
            true => rest.rfind('\''),
            false => rest.find(|c: char| !c.is_alphanumeric() && c != '_'),
        };
        let length = rest.ceil_char_boundary(length.unwrap_or(rest.len()).max(1));
        let (piece, after) = rest.split_at(length);

        let known = NAMES
            .iter()
            .find(|(name, ..)| *name == piece && !renamed.ends_with(BEFORE_VALUE));
        renamed.push_str(known.map_or(piece, |(_, name, _)| name));
        rest = match known {
            Some((.., true)) => after_parentheses(after),
            _ => after,
        };
    }
    renamed
}

fn after_parentheses(text: &str) -> &str {
    let mut depth = 0;
    let is_end = |c: char| {
        depth += i32::from(c == '(') - i32::from(c == ')');
        depth == 0
    };
    match text.starts_with('(') {
        true => text.split_once(is_end).map_or("", |(_, after)| after),
        false => text,
    }
}

#[cfg(test)]
mod tests {
    use super::in_sql;

    #[test]
    fn types_are_renamed_and_values_are_not() {
        assert_eq!(
            in_sql(r#"for 'abs(List(Timestamp(µs, "UTC")), Decimal128(9, 2))' ÷ my_Int64"#),
            "for 'abs(list, decimal(9, 2))' ÷ my_Int64"
        );
        assert_eq!(
            in_sql("Cannot cast string 'Null' to value of Int32 type"),
            "Cannot cast string 'Null' to value of integer type"
        );
    }
}
