//! Translates the forms of standard SQL that `DataFusion` accepts, but gives another meaning.

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, CharacterLength, DataType, Expr, Function, Ident, Value,
};

use super::template::{fill, text, text_of};
use crate::error::Error;

/// Returns the translation of an expression, if it needs one.
pub(super) fn translation(expression: &Expr) -> Option<Result<Expr, Error>> {
    match expression {
        Expr::SimilarTo {
            negated,
            expr,
            pattern,
            escape_char,
        } => {
            let template = if *negated {
                "not regexp_like($1, $2)"
            } else {
                "regexp_like($1, $2)"
            };
            let Some(pattern) = text_of(pattern) else {
                return Some(Err(Error::refused(
                    "`similar to` takes only a pattern in quotes",
                    "write regexp_like(x, PATTERN) with a regular expression",
                )));
            };
            let escape = escape_char
                .as_ref()
                .map_or(Some('\\'), |escape| first_character(escape));
            Some(fill(
                template,
                &[*expr.clone(), text(similar_as_regex(pattern, escape))],
            ))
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
    let mut pairs = left.iter().cloned().zip(right.iter().cloned()).rev();
    let last = fill(
        &format!("$1 {operator} $2"),
        &<[Expr; 2]>::from(pairs.next()?),
    );
    Some(pairs.fold(last, |later, (left, right)| {
        fill(step, &[left, right, later?])
    }))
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
    let mut is_in_class = false;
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
                is_in_class = character == '[';
                regex.push(character);
            }
            '%' if !is_in_class => regex.push_str(".*"),
            '_' if !is_in_class => regex.push('.'),
            '.' | '^' | '$' if !is_in_class => regex.extend(['\\', character]),
            '\\' => regex.push_str(r"\\"),
            _ => regex.push(character),
        }
    }
    regex + ")$"
}
