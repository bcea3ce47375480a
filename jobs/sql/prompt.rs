//! Reads statements from a terminal, with history, or from a pipe.

use std::io::{self, IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::sync::Arc;

use loader_job::failure::{Failure, Outcome};
use loader_sql::statement_end;
use logferry_common::stderr::warn;
use rustyline::DefaultEditor;
use rustyline::error::ReadlineError;

use crate::session::Session;

const HISTORY_FILE: &str = ".logferry_sql_history";
const HELP: &str =
    "End a statement with `;`. Try `show tables;`, `describe TABLE;`, `show functions;` or
`select * from TABLE limit 10;`. Ctrl-C stops a statement, and `exit` or Ctrl-D leaves.";

pub(crate) async fn run(session: &Arc<Session>) -> Outcome {
    if io::stdin().is_terminal() {
        return interact(session).await;
    }
    let script = io::read_to_string(io::stdin());
    let script = script
        .map_err(|error| Failure::from(error).concerning("cannot read the statements as UTF-8"))?;
    let mut script = script + "\n;";
    while let Some(statement) = take_statement(&mut script) {
        if let Some(exit) = session.run(&statement).await? {
            return Ok(Some(exit));
        }
    }
    // Only an open quote or comment is left over, which the parser reports.
    match script.trim() {
        "" => Ok(None),
        rest => session.run(rest).await,
    }
}

/// Removes the first complete statement from `text`. Empty statements are passed over.
fn take_statement(text: &mut String) -> Option<String> {
    loop {
        let statement: String = text.drain(..statement_end(text)?).collect();
        if !is_blank(&statement) {
            return Some(statement.trim().to_owned());
        }
    }
}

/// Returns true if `text` has only comments and semicolons.
fn is_blank(text: &str) -> bool {
    let mut lines = text.split(['\r', '\n']).map(str::trim);
    lines.all(|line| matches!(line, "" | ";") || line.starts_with("--"))
}

async fn interact(session: &Arc<Session>) -> Outcome {
    let mut editor = DefaultEditor::new().map_err(io::Error::other)?;
    let mut history: Option<PathBuf> = std::env::home_dir().map(|home| home.join(HISTORY_FILE));
    if let Some(file) = &history {
        // There is none at the first start.
        drop(editor.load_history(file));
    }
    writeln!(io::stderr(), "{HELP}")?;
    let mut text = String::new();
    loop {
        let is_new = is_blank(&text);
        match editor.readline(if is_new { "sql> " } else { "...> " }) {
            Ok(line) if is_new && matches!(line.trim_end_matches([';', ' ']), "exit" | "quit") => {
                return Ok(None);
            }
            Ok(line)
                if is_new
                    && (line.trim_end_matches([';', ' ']) == "help"
                        || line.starts_with(['\\', '?'])) =>
            {
                writeln!(io::stderr(), "{HELP}")?;
            }
            Ok(line) => text.extend([&line, "\n"]),
            Err(ReadlineError::Interrupted) => text.clear(),
            Err(ReadlineError::Eof) => return Ok(None),
            Err(error) => return Err(io::Error::other(error).into()),
        }
        while let Some(statement) = take_statement(&mut text) {
            editor
                .add_history_entry(&statement)
                .map_err(io::Error::other)?;
            if let Some(Err(error)) = history.as_ref().map(|file| editor.append_history(file)) {
                warn(&format!(
                    "cannot save the history in ~/{HISTORY_FILE}: {error}"
                ));
                history = None;
            }
            if let Err(failure) = session.run(&statement).await {
                failure.print();
            }
        }
    }
}
