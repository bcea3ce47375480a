//! Parses a statement, and refuses those that write or that are too complex to plan.

mod clauses;
mod conversions;
mod function_tables;
mod functions;
mod laterals;
mod limits;
mod mentions;
mod names;
mod parameters;
mod patterns;
mod rewriter;
mod standard_forms;
mod template;
mod time_functions;
mod tokens;
mod unsupported;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{self, SelectItem, SetExpr, VisitMut as _};
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::{Token, Tokenizer};

pub(crate) use self::conversions::Conversion;
pub(crate) use self::functions::translated_names;
use self::limits::{MAX_NESTING, too_complex};
pub(crate) use self::mentions::{Mentions, Selection};
pub(crate) use self::names::resolve_name;
pub(crate) use self::parameters::is_long_id;
use self::rewriter::Rewriter;
pub(crate) use self::rewriter::{WINDOW_BOUNDS, argument_of_newest};
pub(crate) use self::template::is_among;
use self::tokens::keyword;
use crate::error::Error;

/// A statement that only reads.
#[derive(Debug, Clone)]
pub(crate) enum Statement {
    ShowTables,
    ShowFunctions,
    /// A query, `explain` or `describe`.
    Planned {
        syntax: Box<ast::Statement>,
        /// True if its result has a bound of the window.
        selects_window: bool,
        mentions: Arc<Mentions>,
        /// The spellings that mean something else in some dialects.
        warnings: BTreeSet<&'static str>,
    },
}

impl Statement {
    pub(crate) fn mentions(&self) -> Arc<Mentions> {
        match self {
            Self::Planned { mentions, .. } => Arc::clone(mentions),
            _ => Arc::default(),
        }
    }
}

/// Returns the length of the first statement in `text`, with its semicolon; `None` if no semicolon ends one.
#[must_use]
pub fn statement_end(text: &str) -> Option<usize> {
    let mut ends = text.match_indices(';').map(|(at, _)| at + 1);
    ends.find(|end| {
        let tokens = Tokenizer::new(&GenericDialect, text.split_at(*end).0).tokenize();
        tokens.is_ok_and(|tokens| tokens.last() == Some(&Token::SemiColon))
    })
}

/// Parses one statement. With `has_windows`, the [`WINDOW_BOUNDS`] become calls of functions of the same names.
pub(crate) fn parse(
    text: &str,
    parameters: &BTreeMap<String, String>,
    has_windows: bool,
) -> Result<Statement, Error> {
    let text = text.trim_start_matches('\u{feff}');
    let tokens = Tokenizer::new(&GenericDialect, text).tokenize_with_location();
    let mut tokens = tokens.map_err(|error| invalid(error.into()))?;
    tokens::join_digit_groups(&mut tokens);
    unsupported::check_tokens(&tokens)?;
    tokens.retain(|token| !matches!(token.token, Token::Whitespace(_)));
    let places = parameters::places(&tokens);
    let tokens = parameters::bind(&tokens, parameters)?;
    limits::check_size(&tokens)?;
    unsupported::check_natural_joins(&tokens)?;
    if tokens
        .first()
        .is_some_and(|first| keyword(first) == Keyword::COPY)
    {
        return Err(writes());
    }
    let mut mentions = Mentions::of(&tokens);
    let mut parser = Parser::new(&GenericDialect)
        .with_recursion_limit(MAX_NESTING)
        .with_tokens_with_locations(tokens::for_parser(tokens));
    let mut statements = parser.parse_statements().map_err(invalid)?;
    let (Some(mut syntax), true) = (statements.pop(), statements.is_empty()) else {
        return Err(Error::refused(
            "expected exactly one statement",
            "give one, such as \"select * from TOPIC limit 10\", or pipe several into `logferry sql`",
        ));
    };
    match syntax {
        ast::Statement::ShowTables { .. } | ast::Statement::ShowFunctions { .. } => {
            return match syntax.to_string().as_str() {
                "SHOW TABLES" => Ok(Statement::ShowTables),
                "SHOW FUNCTIONS" => Ok(Statement::ShowFunctions),
                _ => Err(Error::refused(
                    "`show` takes no filter or option",
                    "leave it out, and pipe the list into grep",
                )),
            };
        }
        ast::Statement::Query(_)
        | ast::Statement::Explain { .. }
        | ast::Statement::ExplainTable { .. } => {}
        ast::Statement::Set(_) => {
            return Err(writes().with_remedy(
                "settings are options, such as --time-zone; `logferry sql --help` lists them",
            ));
        }
        _ => return Err(writes()),
    }
    limits::check_depth(&syntax)?;
    tokens::restore_distinctions(&mut syntax);
    clauses::normalize(&mut syntax);
    let mut rewriter = Rewriter { has_windows };
    let mut items = result_items(&syntax).unwrap_or_default().iter();
    let selects_window = items.any(|item| rewriter.shows_window(item));
    if let ControlFlow::Break(error) = syntax.visit(&mut rewriter) {
        return Err(error);
    }
    mentions.has_all_columns = result_items(&syntax)
        .unwrap_or_default()
        .iter()
        .any(|item| {
            matches!(
                item,
                SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..)
            )
        });
    laterals::flatten(&mut syntax)?;
    unsupported::check_clauses(&syntax)?;
    let warnings = functions::translate(&mut syntax)?;
    parameters::keep_spellings(&mut syntax, &places);
    conversions::insert(&mut syntax);
    Ok(Statement::Planned {
        syntax: Box::new(syntax),
        selects_window,
        mentions: Arc::new(mentions),
        warnings,
    })
}

/// Returns the list after the `select` that names the columns of a query's result.
fn result_items(syntax: &ast::Statement) -> Option<&[SelectItem]> {
    let ast::Statement::Query(query) = syntax else {
        return None;
    };
    let mut body = &*query.body;
    loop {
        body = match body {
            SetExpr::Select(select) => return Some(&select.projection),
            SetExpr::SetOperation { left, .. } => left,
            SetExpr::Query(query) => &query.body,
            _ => return None,
        };
    }
}

/// Returns the refusal of a statement that is no query.
pub(crate) fn writes() -> Error {
    Error::refused(
        "only `select`, `explain`, `describe`, `show tables` and `show functions` are allowed: a statement changes nothing",
        "to save a result, use --output parquet > FILE; to write it into a topic, use --follow --once --into TOPIC",
    )
}

fn invalid(error: ParserError) -> Error {
    match error {
        ParserError::RecursionLimitExceeded => too_complex(MAX_NESTING, "levels of nesting"),
        ParserError::ParserError(problem)
            if problem
                .to_lowercase()
                .starts_with("expected: ], found: for ") =>
        {
            Error::refused(
                "list comprehensions are not supported",
                "write list_transform(list_filter(LIST, x -> CONDITION), x -> VALUE)",
            )
        }
        ParserError::TokenizerError(problem) | ParserError::ParserError(problem) => Error::refused(
            format!("the statement is not valid SQL: {problem}"),
            "text goes in single quotes; a name that is a keyword or has a dash goes in double quotes: \"page-views\"",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewritten(text: &str) -> String {
        match parse(text, &BTreeMap::new(), true).unwrap() {
            Statement::Planned { syntax, .. } => syntax.to_string(),
            _ => panic!("not planned"),
        }
    }

    #[test]
    fn a_json_path_binds_more_tightly_than_a_comparison() {
        assert_eq!(
            rewritten("select n from a.b t where t._rest->'u'->>0 = 'x' and c->>'d' is null"),
            "SELECT n FROM \"a.b\" t WHERE (t._rest -> 'u' ->> 0) = 'x' AND (c ->> 'd') IS NULL as_truth NULL"
        );
    }

    #[test]
    fn only_an_unquoted_bound_is_the_windows() {
        assert_eq!(
            rewritten("select Window_Start, \"window_end\" from t"),
            "SELECT window_start() as_alias 'window_start' AS \"window_start\", \"window_end\" FROM t"
        );
    }

    #[test]
    fn a_semicolon_in_text_or_a_comment_ends_no_statement() {
        assert_eq!(statement_end("select ';' -- ;\n; select"), Some(17));
        assert_eq!(statement_end("select ';"), None);
    }
}
