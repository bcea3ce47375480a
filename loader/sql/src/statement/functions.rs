//! Translates the everyday functions and operators of Hive, Spark, Postgres and `DuckDB` that `DataFusion` lacks or reads
//! otherwise. A spelling on which they disagree is refused if it is new, and otherwise keeps its meaning with a warning.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    self, AccessExpr, BinaryOperator, DataType, Expr, Function, FunctionArguments, Ident, Subscript,
};

use super::function_tables::{REFUSED, SYNONYMS, TEMPLATES};
use super::patterns::to_strftime;
use super::template::{arguments, fill, is_among, text, text_of};
use crate::error::Error;

const JSON_VALUES: &str = "json_extract json_extract_path jsonb_extract_path";
const JSON_TEXTS: &str = "get_json_object json_extract_string json_extract_scalar json_extract_path_text jsonb_extract_path_text";

/// Returns the function names that [`translate`] accepts, for `show functions`.
pub(crate) fn translated_names() -> impl Iterator<Item = &'static str> {
    let lists = SYNONYMS
        .iter()
        .map(|(names, _)| *names)
        .chain(TEMPLATES.iter().map(|(names, ..)| *names));
    lists
        .chain([
            JSON_VALUES,
            JSON_TEXTS,
            "regexp_extract add_months format_number parse_url time_bucket timestampdiff",
        ])
        .flat_map(|names| names.split(' '))
}

/// Returns the warnings.
pub(super) fn translate(syntax: &mut ast::Statement) -> Result<BTreeSet<&'static str>, Error> {
    let mut warnings = BTreeSet::new();
    let visited = ast::visit_expressions_mut(syntax, |expression| {
        warnings.extend(warning(expression));
        super::clauses::respell(expression);
        match translation(expression) {
            Ok(Some(translated)) => *expression = translated,
            Ok(None) => {}
            Err(error) => return ControlFlow::Break(error),
        }
        ControlFlow::Continue(())
    });
    visited.break_value().map_or(Ok(warnings), Err)
}

fn warning(expression: &mut Expr) -> Option<&'static str> {
    let is_zero = |step: &AccessExpr| matches!(step, AccessExpr::Subscript(Subscript::Index { index }) if index.to_string() == "0");
    let call = match expression {
        Expr::CompoundFieldAccess { access_chain, .. } if access_chain.iter().any(is_zero) => {
            return Some("lists count from 1, so [0] is null");
        }
        Expr::BinaryOp {
            op: BinaryOperator::BitwiseXor,
            ..
        } => return Some("`^` is the exclusive or; for a power, use power(a, b)"),
        Expr::Substring {
            substring_from: Some(start),
            ..
        } if start.to_string().starts_with('-') => {
            return Some(
                "a negative start lies before the text; for its last characters, use right(x, n)",
            );
        }
        Expr::Function(call) => call,
        _ => return None,
    };
    match (&*call.name.to_string().to_lowercase(), &arguments(call)[..]) {
        ("regexp_replace" | "regexp_like" | "regexp_count", [_, pattern, ..])
            if text_of(pattern).is_some_and(has_doubled_escapes) =>
        {
            Some(r"a backslash in text is no escape, so a digit is '\d', not '\\d'")
        }
        ("regexp_replace", [_, pattern, _])
            if !text_of(pattern)
                .is_some_and(|text| text.starts_with('^') || text.ends_with('$')) =>
        {
            Some("regexp_replace changes only the first match; a fourth argument 'g' changes all")
        }
        ("log", [_]) => Some("log(x) has the base 10; write log10(x) or ln(x)"),
        _ => None,
    }
}

/// Returns true for a regular expression whose backslashes are doubled, as Hive and Spark need them.
fn has_doubled_escapes(pattern: &str) -> bool {
    pattern
        .split(r"\\")
        .skip(1)
        .any(|after| after.starts_with(|c| "dDwWsSb.|()[]+*?$^-/".contains(c)))
        && !pattern.replace(r"\\", "").contains('\\')
}

fn regex(pattern: &Expr) -> Expr {
    text_of(pattern)
        .filter(|pattern| has_doubled_escapes(pattern))
        .map_or_else(
            || pattern.clone(),
            |pattern| text(pattern.replace(r"\\", r"\")),
        )
}

fn translation(expression: &mut Expr) -> Result<Option<Expr>, Error> {
    use BinaryOperator::{Arrow, HashArrow, HashLongArrow, LongArrow};
    if let Some(standard) = super::standard_forms::translation(expression) {
        return standard.map(Some);
    }
    match expression {
        Expr::Function(call) => return of_call(call),
        Expr::Substring {
            expr,
            substring_from: Some(pattern),
            substring_for: None,
            ..
        } if text_of(pattern).is_some_and(|text| text.parse::<i64>().is_err()) => fill(
            "regexp_match($1, $2)[1]",
            &[*expr.clone(), *pattern.clone()],
        ),
        Expr::BinaryOp {
            op: BinaryOperator::AtArrow,
            right,
            ..
        } if text_of(right).is_some() => Err(Error::refused(
            "`@>` compares only lists",
            "compare the fields, as in `x.name = 'a'` or any_match(LIST, x -> x.name = 'a')",
        )),
        Expr::RLike {
            negated,
            expr,
            pattern,
            ..
        } => fill(
            if *negated {
                "not regexp_like($1, $2)"
            } else {
                "regexp_like($1, $2)"
            },
            &[*expr.clone(), regex(pattern)],
        ),
        Expr::Cast {
            expr,
            data_type: DataType::JSON | DataType::JSONB,
            ..
        } => fill("as_parsed($1)", &[*expr.clone()]),
        Expr::BinaryOp {
            left,
            op: op @ (Arrow | LongArrow),
            right,
        } if text_of(right).is_some_and(is_json_path) => {
            json_path(left, &[*right.clone()], *op == LongArrow)
        }
        Expr::BinaryOp {
            left,
            op: op @ (HashArrow | HashLongArrow),
            right,
        } if let Some(path) = text_of(right) => json_path(
            left,
            &Vec::from_iter(
                path.trim_matches(['{', '}'])
                    .split(',')
                    .map(|key| text(key.trim().trim_matches('"'))),
            ),
            *op == HashLongArrow,
        ),
        Expr::BinaryOp {
            left,
            op: BinaryOperator::DuckIntegerDivide,
            right,
        } => fill("as_quotient($1 / $2)", &[*left.clone(), *right.clone()]),
        _ => return Ok(None),
    }
    .map(Some)
}

fn is_json_path(text: &str) -> bool {
    text == "$" || text.starts_with("$.") || text.starts_with("$[")
}

/// Returns the arrows for some keys, or for one path such as `$.a[0]."b c"`.
fn json_path(value: &Expr, keys: &[Expr], gives_text: bool) -> Result<Expr, Error> {
    let mut keys = keys.to_vec();
    if let [path] = &keys[..]
        && let Some(path) = text_of(path).filter(|path| is_json_path(path) || path.starts_with('/'))
    {
        if path.contains(['*', '?', '#']) || path.contains("..") {
            return Err(Error::refused(
                format!("the JSON path '{path}' has more than keys and positions"),
                "for all elements of a list, write `from t, unnest(LIST) as u(item)`",
            ));
        }
        let separators: &[char] = if path.starts_with('/') {
            &['/']
        } else {
            &['.', '[', ']']
        };
        let pieces = path
            .split_at(1)
            .1
            .split(
                path.chars()
                    .find(|c| matches!(c, '"' | '\''))
                    .unwrap_or('"'),
            )
            .zip([separators, &[]].into_iter().cycle());
        keys = pieces
            .flat_map(|(piece, separators)| piece.split(separators))
            .filter(|key| !key.is_empty())
            .map(text)
            .collect();
    }
    let parsed = fill("as_parsed($1)", std::slice::from_ref(value))?;
    let value = keys
        .into_iter()
        .try_fold(parsed, |value, key| fill("$1 -> $2", &[value, key]))?;
    fill(if gives_text { "as_unquoted($1)" } else { "$1" }, &[value])
}

fn of_call(call: &mut Function) -> Result<Option<Expr>, Error> {
    let name = &*call.name.to_string().to_lowercase();
    let mut is_from_hive = false;
    if let [_, second] = &mut arguments(call)[..]
        && let Expr::Identifier(pattern) = second
        && pattern.quote_style == Some('"')
        && pattern.value.contains("yyyy")
        && is_among(
            "date_format to_date to_timestamp unix_timestamp from_unixtime",
            name,
        )
    {
        **second = text(&*pattern.value);
    }
    if let [_, second, ..] = &mut arguments(call)[..]
        && let Some(literal) = text_of(second)
    {
        if is_among(
            "to_char date_format to_date to_timestamp unix_timestamp",
            name,
        ) {
            **second = text(to_strftime(name, literal)?);
        } else if name == "regexp_matches" && !literal.contains(r"\\") {
            // In `DuckDB`, only ASCII letters make words.
            **second = text(literal.replace(r"\b", r"(?-u:\b)"));
        } else if is_among("rlike regexp regexp_extract split", name) {
            is_from_hive = has_doubled_escapes(literal) && literal.contains('(');
            **second = regex(second);
        }
    }
    let mut given = Vec::from_iter(arguments(call).into_iter().map(|argument| argument.clone()));
    match (name, given.len()) {
        ("regexp_extract", 2) if is_from_hive => given.push(fill("1", &[])?),
        (_, 2)
            if let Some(Expr::Array(fractions)) = given.last()
                && (name.contains("quantile") || name.contains("percentile")) =>
        {
            return Err(Error::refused(
                format!("{name}() takes one fraction, not {fractions}"),
                "call it once for each",
            ));
        }
        ("count", 2..) => {
            let places = Vec::from_iter((1..=given.len()).map(|place| format!("${place}")));
            let template = format!(
                "count(struct({})) filter (where {} is not null)",
                places.join(", "),
                places.join(" is not null and ")
            );
            return with_clauses(fill(&template, &given)?, call).map(Some);
        }
        _ => {}
    }
    if let Some(special) = by_literals(name, &given) {
        return special.map(Some);
    }
    if let Some((_, remedy)) = REFUSED.iter().find(|(names, _)| is_among(names, name)) {
        return Err(Error::refused(
            format!("this use of {name}() is not supported"),
            *remedy,
        ));
    }
    if let Some((_, own)) = SYNONYMS.iter().find(|(names, _)| is_among(names, name)) {
        call.name = vec![Ident::new(*own)].into();
    }
    let Some((.., template)) = TEMPLATES
        .iter()
        .find(|(names, count, _)| *count == given.len() && is_among(names, name))
    else {
        return Ok(None);
    };
    let translated = with_clauses(fill(template, &given)?, call)?;
    fill(
        if name.starts_with("collect_") {
            "coalesce($1, [])"
        } else {
            "$1"
        },
        &[translated],
    )
    .map(Some)
}

/// Gives a translation the `filter`, `over`, `distinct` and `order by` of its call.
fn with_clauses(mut translated: Expr, call: &Function) -> Result<Expr, Error> {
    if let Expr::Function(own) = &mut translated
        && let (FunctionArguments::List(list), FunctionArguments::List(given)) =
            (&mut own.args, &call.args)
    {
        if call.over.is_some() && !list.clauses.is_empty() {
            return Err(Error::refused(
                format!("{}() takes no `over`", call.name),
                "write first_value(x) over (partition by … order by y)",
            ));
        }
        list.duplicate_treatment = list.duplicate_treatment.or(given.duplicate_treatment);
        list.clauses.extend_from_slice(&given.clauses);
        own.over.clone_from(&call.over);
        own.filter = match (own.filter.take(), call.filter.clone()) {
            (Some(one), Some(other)) => Some(Box::new(fill("$1 and $2", &[*one, *other])?)),
            (one, other) => one.or(other),
        };
    }
    Ok(translated)
}

/// Translates the calls whose meaning depends on the form of their arguments.
fn by_literals(name: &str, given: &[Expr]) -> Option<Result<Expr, Error>> {
    let template = match (name, given) {
        (_, [value, keys @ ..]) if is_among(JSON_VALUES, name) || is_among(JSON_TEXTS, name) => {
            return Some(json_path(value, keys, is_among(JSON_TEXTS, name)));
        }
        (_, [value, path])
            if name.starts_with("json_") && text_of(path).is_some_and(is_json_path) =>
        {
            let template = match name {
                "json_array_length" => "as_length(as_list($1))".to_owned(),
                "json_contains" => "$1 is not null".to_owned(),
                _ => format!("{name}($1)"),
            };
            return Some(
                json_path(value, std::slice::from_ref(path), false)
                    .and_then(|value| fill(&template, &[value])),
            );
        }
        ("regexp_extract", [_, pattern, group @ ..])
            if group.len() == 1 || text_of(pattern).is_some_and(|text| !text.contains('(')) =>
        {
            let group = if group.is_empty() { "0" } else { "$3" };
            format!(
                "case when regexp_like($1, $2) then regexp_replace($1, '^(?s:.*?)(' || $2 || ')(?s:.*)$', '${{' || ({group} + 1) || '}}') when $1 is not null then '' end"
            )
        }
        ("split" | "regexp_split_to_array", [_, separator]) if text_of(separator) == Some("") => {
            "string_to_array($1, null)".to_owned()
        }
        ("split", [_, separator])
            if text_of(separator).is_some_and(|text| text.chars().count() == 1) =>
        {
            "string_to_array($1, $2)".to_owned()
        }
        ("parse_url", [_, part, key @ ..]) => format!(
            "regexp_match($1, {})[1]",
            match (text_of(part)?, key) {
                ("PROTOCOL", []) => "'^([^:/?#]+):'",
                ("HOST", []) => r"'^[^/?#]*//(?:[^/?#]*@)?(\[.*?\]|[^:/?#]+)'",
                ("PATH", []) => "'^(?:[^/?#]*//[^/?#]*)?([^?#]*)'",
                ("QUERY", []) => "'^[^?#]*[?]([^#]*)'",
                ("QUERY", [_]) => "'^[^?#]*[?](?:[^#]*?&)??' || $3 || '=([^&#]*)'",
                ("REF", []) => "'#(.*)'",
                _ => return None,
            }
        ),
        ("format_number", [_, decimals]) => format!(
            r"reverse(regexp_replace(reverse($1::decimal(38, {})::text), '(\d{{3}})\B', '${{1}},', 'g'))",
            decimals
                .to_string()
                .parse::<u8>()
                .ok()
                .filter(|count| *count < 4)?
        ),
        _ => return super::time_functions::translation(name, given),
    };
    Some(fill(&template, given))
}
