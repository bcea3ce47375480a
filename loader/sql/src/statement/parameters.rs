//! Replaces each `$name` by a literal. That happens after tokenizing, so no value is ever read as SQL.

use std::collections::BTreeMap;

use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};
use loader_rows::decode::is_number;

use crate::error::Error;

pub(super) fn bind(
    tokens: Vec<TokenWithSpan>,
    parameters: &BTreeMap<String, String>,
) -> Result<Vec<TokenWithSpan>, Error> {
    let mut bound = Vec::with_capacity(tokens.len());
    for token in tokens {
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
                literal(value)
                    .into_iter()
                    .map(|part| TokenWithSpan::new(part, token.span)),
            );
        } else {
            bound.push(token);
        }
    }
    Ok(bound)
}

/// A code such as `007` or `1e3` stays text.
fn literal(value: &str) -> Vec<Token> {
    let number = |digits: &str| Token::Number(digits.to_owned(), false);
    match value.strip_prefix('-') {
        _ if !is_number(value) || value.contains(['e', 'E']) => {
            vec![Token::SingleQuotedString(value.to_owned())]
        }
        Some(digits) => vec![Token::LParen, Token::Minus, number(digits), Token::RParen],
        None => vec![number(value)],
    }
}
