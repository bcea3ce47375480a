//! Refuses syntax that the parser accepts, but that would be ignored or misread.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    self, JoinConstraint, JoinOperator, Select, TableFactor, Visit as _, Visitor,
};
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan, Whitespace};

use crate::error::Error;

const LEAVE_OUT: &str = "leave it out";
const USE_OUTPUT: &str = "use --output";
const USE_WHERE: &str = "use `where`";

/// Checks the tokens of a statement, with its white space and comments.
pub(super) fn check_tokens(tokens: &[TokenWithSpan]) -> Result<(), Error> {
    let mut follows_number = false;
    for token in tokens {
        match &token.token {
            // Only a line feed ends a comment, so this one would hide the next lines.
            Token::Whitespace(Whitespace::SingleLineComment { comment, .. })
                if comment.trim_end().contains('\r') =>
            {
                return Err(Error::refused(
                    "a `--` comment ends in a carriage return without a line feed",
                    "save the statement with LF or CRLF line ends",
                ));
            }
            // The word would become the number's alias.
            Token::Word(word) if follows_number && word.quote_style.is_none() => {
                return Err(Error::refused(
                    format!("a number runs into `{}`", word.value),
                    "write numbers without separators or units; a name with such a part goes in double quotes",
                ));
            }
            other => follows_number = matches!(other, Token::Number(..)),
        }
    }
    Ok(())
}

/// Checks the clauses of a statement and of its subqueries.
pub(super) fn check_clauses(syntax: &ast::Statement) -> Result<(), Error> {
    syntax
        .visit(&mut ClauseCheck)
        .break_value()
        .map_or(Ok(()), Err)
}

struct ClauseCheck;

impl Visitor for ClauseCheck {
    type Break = Error;

    fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<Error> {
        refuse_any(&[
            (query.settings.is_some(), "settings", LEAVE_OUT),
            (query.format_clause.is_some(), "format", USE_OUTPUT),
            (query.for_clause.is_some(), "for", USE_OUTPUT),
        ])
    }

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<Error> {
        if select.projection.is_empty() {
            return ControlFlow::Break(Error::refused(
                "the statement selects no column",
                "`select * from …` selects all",
            ));
        }
        let mut joins = select.from.iter().flat_map(|from| &from.joins);
        refuse_any(&[
            (
                select.top.is_some(),
                "top",
                "end the statement with `limit 10`",
            ),
            (select.prewhere.is_some(), "prewhere", USE_WHERE),
            (
                select.exclude.is_some(),
                "exclude",
                "put it right after a `*`",
            ),
            (
                !select.connect_by.is_empty(),
                "connect by",
                "use `with recursive`",
            ),
            // It would also compare the coordinates, which all topics have.
            (
                joins.any(|join| is_natural(&join.join_operator)),
                "natural join",
                "name the columns: `join … using (id)`",
            ),
        ])
    }

    fn pre_visit_table_factor(&mut self, table: &TableFactor) -> ControlFlow<Error> {
        match table {
            TableFactor::Table {
                sample: Some(_), ..
            }
            | TableFactor::Derived {
                sample: Some(_), ..
            } => refuse(
                "tablesample",
                "`where random() < 0.01` keeps one row in a hundred",
            ),
            TableFactor::Table {
                partitions,
                with_hints,
                with_ordinality,
                ..
            } => refuse_any(&[
                (!partitions.is_empty(), "partition", USE_WHERE),
                (!with_hints.is_empty(), "with (…)", LEAVE_OUT),
                (
                    *with_ordinality,
                    "with ordinality",
                    "select `row_number() over ()`",
                ),
            ]),
            _ => ControlFlow::Continue(()),
        }
    }
}

/// Refuses the first clause that is present. Each comes with its name and the remedy.
fn refuse_any(clauses: &[(bool, &str, &str)]) -> ControlFlow<Error> {
    match clauses.iter().find(|(is_present, ..)| *is_present) {
        Some((_, name, remedy)) => refuse(name, remedy),
        None => ControlFlow::Continue(()),
    }
}

fn refuse(clause: &str, remedy: &str) -> ControlFlow<Error> {
    ControlFlow::Break(Error::refused(
        format!("`{clause}` is not supported"),
        remedy,
    ))
}

const fn is_natural(operator: &JoinOperator) -> bool {
    use JoinConstraint::Natural;
    use JoinOperator as J;
    matches!(
        operator,
        J::Join(Natural)
            | J::Inner(Natural)
            | J::Left(Natural)
            | J::LeftOuter(Natural)
            | J::Right(Natural)
            | J::RightOuter(Natural)
            | J::FullOuter(Natural)
    )
}
