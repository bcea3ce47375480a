//! Refuses statements that are too complex to plan.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{self, Expr, Visit as _, Visitor};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};

use super::tokens::{is_literal, keyword};
use crate::error::Error;

/// The maximum nesting of parentheses and subqueries.
pub(super) const MAX_NESTING: usize = 50;
/// The maximum depth of an expression, where each operator of a chain is a level.
const MAX_EXPRESSION_DEPTH: usize = 256;
/// The maximum number of operators and keywords. It bounds the depth of the syntax tree before there is one.
const MAX_OPERATORS: usize = 5_000;
/// The maximum number of `select` and `join`.
const MAX_RELATIONS: usize = 200;

pub(super) fn too_complex(limit: usize, of: &str) -> Error {
    Error::refused(
        format!("the statement is too complex: it has more than {limit} {of}"),
        "simplify it; `in (…)` replaces a chain of `or`, and takes any number of values",
    )
}

pub(super) fn check_size(tokens: &[TokenWithSpan]) -> Result<(), Error> {
    let is_operator = |token: &&TokenWithSpan| match &token.token {
        Token::Word(word) => word.keyword != Keyword::NoKeyword,
        Token::Comma | Token::LParen | Token::RParen => false,
        other => !is_literal(other),
    };
    if tokens.iter().filter(is_operator).count() > MAX_OPERATORS {
        return Err(too_complex(MAX_OPERATORS, "operators and keywords"));
    }
    let is_relation =
        |word: &Keyword| matches!(word, Keyword::SELECT | Keyword::JOIN | Keyword::VALUES);
    if tokens.iter().map(keyword).filter(is_relation).count() > MAX_RELATIONS {
        return Err(too_complex(MAX_RELATIONS, "selects and joins"));
    }
    Ok(())
}

pub(super) fn check_depth(syntax: &ast::Statement) -> Result<(), Error> {
    match syntax.visit(&mut ExpressionDepth(0)) {
        ControlFlow::Break(()) => Err(too_complex(MAX_EXPRESSION_DEPTH, "operators in one chain")),
        ControlFlow::Continue(()) => Ok(()),
    }
}

struct ExpressionDepth(usize);

impl Visitor for ExpressionDepth {
    type Break = ();

    fn pre_visit_expr(&mut self, _: &Expr) -> ControlFlow<()> {
        self.0 += 1;
        match self.0 > MAX_EXPRESSION_DEPTH {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    }

    fn post_visit_expr(&mut self, _: &Expr) -> ControlFlow<()> {
        self.0 -= 1;
        ControlFlow::Continue(())
    }
}
