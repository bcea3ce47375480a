//! Builds syntax from SQL text in which `$1`, `$2` and so on stand for arguments.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    self, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Value,
};
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::parser::Parser;

use super::limits::too_complex;
use crate::error::Error;

/// A template may repeat an argument, so nested ones could grow without bound.
const MAX_CHARACTERS: usize = 1 << 18;

pub(super) fn fill(template: &str, arguments: &[Expr]) -> Result<Expr, Error> {
    let parsed = Parser::new(&GenericDialect)
        .try_with_sql(template)
        .and_then(|mut parser| parser.parse_expr());
    let mut filled =
        parsed.map_err(|error| Error::internal(format!("cannot parse `{template}`: {error}")))?;
    let _never_breaks = ast::visit_expressions_mut(&mut filled, |part| {
        if let Expr::Value(value) = part
            && let Value::Placeholder(name) = &value.value
            && let Ok(number @ 1..) = name.trim_start_matches('$').parse::<usize>()
            && let Some(argument) = arguments.get(number - 1)
        {
            *part = argument.clone();
        }
        ControlFlow::<()>::Continue(())
    });
    match filled.to_string().len() > MAX_CHARACTERS {
        true => Err(too_complex(
            MAX_CHARACTERS,
            "characters in one translated call",
        )),
        false => Ok(filled),
    }
}

/// Returns the arguments of a call that are expressions without a name.
pub(super) fn arguments(call: &mut Function) -> Vec<&mut Expr> {
    match &mut call.args {
        FunctionArguments::List(list) => expressions(&mut list.args),
        _ => Vec::new(),
    }
}

pub(super) fn expressions(arguments: &mut [FunctionArg]) -> Vec<&mut Expr> {
    arguments
        .iter_mut()
        .filter_map(|argument| match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(expression)) => Some(expression),
            _ => None,
        })
        .collect()
}

/// Returns the content of a text literal.
pub(super) fn text_of(expression: &Expr) -> Option<&str> {
    match expression {
        Expr::Value(value) if let Value::SingleQuotedString(text) = &value.value => Some(text),
        _ => None,
    }
}

pub(super) fn text(content: impl Into<String>) -> Expr {
    Expr::value(Value::SingleQuotedString(content.into()))
}

/// Returns true if a list of names, separated by spaces, has this one.
pub(crate) fn is_among(names: &str, name: &str) -> bool {
    names.split(' ').any(|one| one == name)
}
