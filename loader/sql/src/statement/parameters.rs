//! Replaces each `$name` by a literal. That happens after tokenizing, so no value is ever read as SQL.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{self, BinaryOperator, Expr, Value};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::{Span, Token, TokenWithSpan};
use loader_rows::decode::is_number;

use super::standard_forms::equals_any;
use super::template::{fill, text};
use super::tokens::keyword;
use crate::error::Error;

pub(super) fn bind(
    tokens: &[TokenWithSpan],
    parameters: &BTreeMap<String, String>,
) -> Result<Vec<TokenWithSpan>, Error> {
    let mut bound = Vec::with_capacity(tokens.len());

    for (position, token) in tokens.iter().enumerate() {
        if let Token::Placeholder(placeholder) = &token.token
            && let Some(name) = placeholder
                .strip_prefix('$')
                .filter(|name| !name.is_empty())
        {
            let unbound = || {
                Error::refused(
                    format!("the parameter `${name}` has no value"),
                    format!("add --param {name}=VALUE"),
                )
            };
            let value = parameters.get(name).ok_or_else(unbound)?;
            bound.extend(
                literal(
                    value,
                    casts_to_text(tokens.get(position + 1..).unwrap_or_default()),
                )
                .into_iter()
                .map(|part| TokenWithSpan::new(part, token.span)),
            );
        } else {
            bound.push(token.clone());
        }
    }
    refuse_quoted(tokens, parameters)?;
    Ok(bound)
}

/// Returns the places of the parameters in a statement.
pub(super) fn places(tokens: &[TokenWithSpan]) -> Vec<Span> {
    let parameters = tokens
        .iter()
        .filter(|token| matches!(token.token, Token::Placeholder(_)));
    parameters.map(|token| token.span).collect()
}

/// Returns true for a whole number that `bigint` cannot hold.
pub(crate) fn is_long_id(spelling: &str) -> bool {
    spelling.bytes().all(|byte| byte.is_ascii_digit()) && spelling.parse::<i64>().is_err()
}

/// Marks the numbers at these places that are tested for equality, so that `1.10` does not find the text `1.1`.
/// Marks long ids wherever they come from, because a float would make them equal to their neighbours.
pub(super) fn keep_spellings(syntax: &mut ast::Statement, places: &[Span]) {
    let marked = |operand: &Expr| match operand {
        Expr::Value(value)
            if let Value::Number(digits, _) = &value.value
                && (places.contains(&value.span) || is_long_id(digits)) =>
        {
            fill("as_parameter($1, $2)", &[operand.clone(), text(digits)]).ok()
        }
        _ => None,
    };
    let mark = |operand: &Expr| marked(operand).unwrap_or_else(|| operand.clone());

    let _never_breaks = ast::visit_expressions_mut(syntax, |expression| {
        match expression {
            Expr::BinaryOp {
                left,
                op: BinaryOperator::Eq | BinaryOperator::NotEq,
                right,
            } => {
                for operand in [left, right] {
                    if let Some(marked) = marked(operand) {
                        **operand = marked;
                    }
                }
            }
            // Only the operator `=` knows the mark.
            Expr::InList {
                expr,
                list,
                negated,
            } if list.iter().any(|item| marked(item).is_some()) => {
                if let Ok(any) = equals_any(expr, list.iter().map(mark), *negated) {
                    *expression = any;
                }
            }
            _ => {}
        }
        ControlFlow::<()>::Continue(())
    });
}

/// Refuses a parameter that occurs only within quotes, where it is not replaced.
fn refuse_quoted(
    tokens: &[TokenWithSpan],
    parameters: &BTreeMap<String, String>,
) -> Result<(), Error> {
    for name in parameters.keys().map(|name| format!("${name}")) {
        let is_quoted = |token: &TokenWithSpan| matches!(&token.token, Token::SingleQuotedString(text) if text.contains(&name));
        if tokens.iter().any(is_quoted)
            && tokens
                .iter()
                .all(|token| token.token != Token::Placeholder(name.clone()))
        {
            return Err(Error::refused(
                format!("`{name}` is within quotes, where it is only text"),
                format!("write {name} alone, '%' || {name} || '%', or {name} * interval '1 day'"),
            ));
        }
    }
    Ok(())
}

fn casts_to_text(following: &[TokenWithSpan]) -> bool {
    let [cast, to, ..] = following else {
        return false;
    };
    (cast.token == Token::DoubleColon || keyword(cast) == Keyword::AS)
        && matches!(
            keyword(to),
            Keyword::TEXT | Keyword::VARCHAR | Keyword::STRING
        )
}

/// A code such as `007` or `1e3` stays text, and so does an id beyond 64 bits.
fn literal(value: &str, is_text: bool) -> Vec<Token> {
    let number = |digits: &str| Token::Number(digits.to_owned(), false);
    let is_long = !value.contains('.') && value.parse::<i64>().is_err();
    match value.strip_prefix('-') {
        _ if is_text || is_long || !is_number(value) || value.contains(['e', 'E']) => {
            vec![Token::SingleQuotedString(value.to_owned())]
        }
        Some(digits) => vec![Token::LParen, Token::Minus, number(digits), Token::RParen],
        None => vec![number(value)],
    }
}
