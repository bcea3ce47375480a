//! Translates the forms of standard SQL that `DataFusion` accepts, but gives another meaning.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    self, BinaryOperator, CharacterLength, DataType, Expr, Function, Ident, UnaryOperator, Value,
};

use super::limits::too_complex;
use super::template::{fill, is_among, text, text_of};
use crate::error::Error;

/// A comparison of rows nests once for each field.
const MAX_ROW_FIELDS: usize = 100;

/// Returns the translation of an expression, if it needs one.
pub(super) fn translation(expression: &Expr) -> Option<Result<Expr, Error>> {
    match expression {
        Expr::SimilarTo {
            negated,
            expr,
            pattern,
            escape_char,
        } => {
            let escape = escape_char
                .as_ref()
                .map_or(Some('\\'), |escape| first_character(escape));
            Some(similar_to(expr, pattern, escape, *negated))
        }
        Expr::Like {
            pattern,
            escape_char: Some(escape),
            ..
        }
        | Expr::ILike {
            pattern,
            escape_char: Some(escape),
            ..
        } => {
            let respelled = with_backslashes(text_of(pattern)?, first_character(escape));
            let mut like = expression.clone();
            if let Expr::Like {
                pattern,
                escape_char,
                ..
            }
            | Expr::ILike {
                pattern,
                escape_char,
                ..
            } = &mut like
            {
                **pattern = text(respelled);
                *escape_char = None;
            }
            Some(Ok(like))
        }
        Expr::Cast {
            expr,
            data_type: DataType::Varchar(Some(CharacterLength::IntegerLength { length, .. })),
            ..
        } => Some(fill(&format!("left($1::text, {length})"), &[*expr.clone()])),
        Expr::InList {
            expr,
            list,
            negated,
        } if let Expr::Tuple(row) = &**expr => row_in_list(row, list, *negated),
        // `DataFusion` tries a list on no rows, where a `case` gives a constant, and then takes that for every row.
        Expr::InList {
            expr,
            list,
            negated,
        } if list.iter().any(has_branches) => {
            Some(equals_any(expr, list.iter().cloned(), *negated))
        }
        Expr::Function(call) if call.over.is_some() => deviation_in_window(call),
        Expr::BinaryOp { left, op, right } => match (&**left, &**right) {
            (Expr::Tuple(left), Expr::Tuple(right)) if left.len() == right.len() => {
                compare_rows(left, op, right)
            }
            _ => None,
        },
        _ => None,
    }
}

fn similar_to(
    value: &Expr,
    pattern: &Expr,
    escape: Option<char>,
    is_negated: bool,
) -> Result<Expr, Error> {
    let pattern = text_of(pattern).ok_or_else(|| {
        Error::refused(
            "`similar to` takes only a pattern in quotes",
            "write regexp_like(x, PATTERN) with a regular expression",
        )
    })?;
    let template = if is_negated {
        "not regexp_like($1, $2)"
    } else {
        "regexp_like($1, $2)"
    };
    fill(
        template,
        &[value.clone(), text(similar_as_regex(pattern, escape))],
    )
}

fn has_branches(item: &Expr) -> bool {
    let found = ast::visit_expressions(item, |part| match part {
        Expr::Case { .. } => ControlFlow::Break(()),
        Expr::Function(call)
            if is_among(
                "coalesce nvl nvl2 ifnull",
                &call.name.to_string().to_lowercase(),
            ) =>
        {
            ControlFlow::Break(())
        }
        _ => ControlFlow::Continue(()),
    });
    found.is_break()
}

/// Takes the root itself, because rounding can leave a sliding frame with a variance below 0, whose root would be NaN.
fn deviation_in_window(call: &Function) -> Option<Result<Expr, Error>> {
    let name = match &*call.name.to_string().to_lowercase() {
        "std" | "stddev" | "stddev_samp" => "var_samp",
        "stddev_pop" => "var_pop",
        _ => return None,
    };
    let variance = Function {
        name: vec![Ident::new(name)].into(),
        ..call.clone()
    };
    Some(fill("sqrt(abs($1))", &[Expr::Function(variance)]))
}

fn first_character(escape: &Value) -> Option<char> {
    escape.clone().into_string()?.chars().next()
}

/// Compares two rows field by field, so that a null makes the result unknown where it could decide it.
fn compare_rows(
    left: &[Expr],
    operator: &BinaryOperator,
    right: &[Expr],
) -> Option<Result<Expr, Error>> {
    let step = match operator {
        BinaryOperator::Eq => "$1 = $2 and $3",
        BinaryOperator::NotEq => "$1 <> $2 or $3",
        BinaryOperator::Lt | BinaryOperator::LtEq => "$1 < $2 or ($1 = $2 and $3)",
        BinaryOperator::Gt | BinaryOperator::GtEq => "$1 > $2 or ($1 = $2 and $3)",
        _ => return None,
    };
    if left.len() > MAX_ROW_FIELDS {
        return Some(Err(too_complex(
            MAX_ROW_FIELDS,
            "fields in a row that is compared",
        )));
    }

    let mut pairs = left.iter().cloned().zip(right.iter().cloned()).rev();
    let last = fill(
        &format!("$1 {operator} $2"),
        &<[Expr; 2]>::from(pairs.next()?),
    );
    Some(pairs.fold(last, |later, (left, right)| {
        fill(step, &[left, right, later?])
    }))
}

/// Tests a row against each row of a list.
fn row_in_list(row: &[Expr], list: &[Expr], is_negated: bool) -> Option<Result<Expr, Error>> {
    let equals = |other: &Expr| match other {
        Expr::Tuple(other) if other.len() == row.len() => {
            compare_rows(row, &BinaryOperator::Eq, other)
        }
        _ => None,
    };
    let tests: Vec<_> = list.iter().map(equals).collect::<Option<_>>()?;
    let tests = tests.into_iter().collect::<Result<Vec<_>, _>>();
    Some(tests.map(|tests| any_of(tests, is_negated)))
}

/// Spells out `value in (items)` with `=` and `or`.
pub(super) fn equals_any(
    value: &Expr,
    items: impl Iterator<Item = Expr>,
    is_negated: bool,
) -> Result<Expr, Error> {
    let tests = items.map(|item| fill("$1 = $2", &[value.clone(), item]));
    Ok(any_of(tests.collect::<Result<_, _>>()?, is_negated))
}

/// Joins tests by `or` in a balanced tree, so that a long list does not nest deeply.
fn any_of(mut tests: Vec<Expr>, is_negated: bool) -> Expr {
    let any = if tests.len() > 1 {
        let later = tests.split_off(tests.len() / 2);
        Expr::BinaryOp {
            left: any_of(tests, false).into(),
            op: BinaryOperator::Or,
            right: any_of(later, false).into(),
        }
    } else {
        tests
            .pop()
            .unwrap_or_else(|| Expr::value(Value::Boolean(false)))
    };
    match is_negated {
        true => Expr::UnaryOp {
            op: UnaryOperator::Not,
            expr: any.into(),
        },
        false => any,
    }
}

/// Respells a pattern of `like` for the backslash as its escape.
fn with_backslashes(pattern: &str, escape: Option<char>) -> String {
    let mut respelled = String::new();
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        let is_escape = Some(character) == escape;
        let meant = if is_escape {
            characters.next().unwrap_or(character)
        } else {
            character
        };
        if meant == '\\' || (is_escape && matches!(meant, '%' | '_')) {
            respelled.push('\\');
        }
        respelled.push(meant);
    }
    respelled
}

/// Returns the regular expression for a pattern of `similar to`, which must match the whole text.
fn similar_as_regex(pattern: &str, escape: Option<char>) -> String {
    let mut regex = "^(?s:".to_owned();
    let mut open_brackets = 0_usize;
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match character {
            _ if Some(character) == escape => {
                let escaped = characters.next().unwrap_or(character);
                if escaped.is_ascii() {
                    regex.push('\\');
                }
                regex.push(escaped);
            }
            '[' | ']' => {
                open_brackets =
                    open_brackets.saturating_add_signed(if character == '[' { 1 } else { -1 });
                regex.push(character);
            }
            '%' if open_brackets == 0 => regex.push_str(".*"),
            '_' if open_brackets == 0 => regex.push('.'),
            '.' | '^' | '$' if open_brackets == 0 => regex.extend(['\\', character]),
            '\\' => regex.push_str(r"\\"),
            _ => regex.push(character),
        }
    }

    // The engine's classes of these names have only the letters of ASCII.
    let letters = [
        ("[:alpha:]", r"\p{Alphabetic}"),
        ("[:alnum:]", r"\p{Alphabetic}0-9"),
        ("[:upper:]", r"\p{Uppercase}"),
        ("[:lower:]", r"\p{Lowercase}"),
    ];
    letters
        .into_iter()
        .fold(regex + ")$", |regex, (class, all)| {
            regex.replace(class, all)
        })
}
