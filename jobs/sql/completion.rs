//! Completes the keywords, tables and columns of a statement at the prompt.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use rustyline::completion::Completer;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::validate::Validator;
use rustyline::{Context, Helper};

use crate::session::Session;

const KEYWORDS: &str = "select distinct from where group having order limit offset join left right inner full using union except \
                        intersect between like ilike similar case when then else null true false interval partition over filter \
                        with describe explain show tables functions count coalesce date_trunc";
/// The words after which only a table can follow.
const BEFORE_TABLE: [&str; 4] = ["from", "join", "describe", "\\d"];

pub(crate) struct Completion {
    session: Arc<Session>,
    /// The lines of the statement before the one that is being edited.
    pub(crate) earlier_lines: String,
    /// The first column of the answers to `show tables` and `describe`, by statement.
    known: RefCell<HashMap<String, Vec<String>>>,
}

fn is_part_of_word(character: char) -> bool {
    character.is_alphanumeric() || "_-.\"\\".contains(character)
}

/// Spells a name so that a statement can use it.
fn quoted(name: &str) -> String {
    let is_plain = name
        .chars()
        .all(|character| character.is_ascii_alphanumeric() || character == '_');
    if is_plain && !name.starts_with(|first: char| first.is_ascii_digit()) {
        return name.to_owned();
    }
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Returns the statement that describes a table, whose name may be in quotes.
pub(crate) fn describing(table: &str) -> String {
    format!(
        "describe \"{}\"",
        table.trim_matches('"').replace('"', "\"\"")
    )
}

impl Completion {
    pub(crate) fn new(session: &Arc<Session>) -> Self {
        Self {
            session: Arc::clone(session),
            earlier_lines: String::new(),
            known: RefCell::default(),
        }
    }

    /// Lets the next completion see the topics and fields that have appeared since the last one.
    pub(crate) fn forget(&mut self) {
        self.known.get_mut().clear();
    }

    fn names(&self, statement: String) -> Vec<String> {
        let mut known = self.known.borrow_mut();
        known
            .entry(statement)
            .or_insert_with_key(|statement| self.session.first_column(statement))
            .clone()
    }

    /// Returns the columns of the tables that a statement names.
    fn columns(&self, statement: &str, tables: &[String]) -> Vec<String> {
        let words = BTreeSet::from_iter(
            statement
                .split(|character| !is_part_of_word(character))
                .map(|word| word.trim_matches('"')),
        );
        let named = tables.iter().filter(|table| words.contains(table.as_str()));
        named
            .flat_map(|table| self.names(describing(table)))
            .collect()
    }
}

impl Completer for Completion {
    type Candidate = String;

    fn complete(
        &self,
        line: &str,
        cursor: usize,
        _: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<String>)> {
        let typed = line.get(..cursor).unwrap_or(line);
        let (before, word) = typed.split_at(typed.trim_end_matches(is_part_of_word).len());
        let before = format!("{}{before}", self.earlier_lines);
        let previous = before
            .split_whitespace()
            .next_back()
            .unwrap_or_default()
            .to_lowercase();
        let tables = self.names("show tables".to_owned());

        // A column may follow the alias of its table, or an operator that a topic's name could contain.
        let wants_table = BEFORE_TABLE.contains(&previous.as_str());
        let (word, names) = if wants_table {
            (word, tables)
        } else {
            let last_part = word
                .rsplit(['.', '-'])
                .next()
                .filter(|_| !word.starts_with('"'));
            (
                last_part.unwrap_or(word),
                self.columns(&format!("{}{line}", self.earlier_lines), &tables),
            )
        };

        let start = word.trim_start_matches('"');
        let mut found = BTreeSet::from_iter(
            names
                .iter()
                .filter(|name| name.starts_with(start))
                .map(|name| quoted(name)),
        );
        if !wants_table && !word.is_empty() {
            let keywords = KEYWORDS
                .split(' ')
                .filter(|keyword| keyword.starts_with(&word.to_lowercase()));
            found.extend(keywords.map(str::to_owned));
        }
        Ok((cursor - word.len(), found.into_iter().collect()))
    }
}

impl Hinter for Completion {
    type Hint = String;
}

impl Highlighter for Completion {}

impl Validator for Completion {}

impl Helper for Completion {}
