//! Reads statements from a terminal, with history, or from a pipe.

use std::io::{self, IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::sync::Arc;

use loader_job::failure::{Failure, Outcome};
use loader_sql::statement_end;
use logferry_common::stderr::warn;
use rustyline::error::ReadlineError;
use rustyline::history::DefaultHistory;
use rustyline::{CompletionType, Config, Editor};

use crate::completion::{Completion, describing};
use crate::session::Session;

const HISTORY_FILE: &str = ".logferry_sql_history";
const HELP: &str = r"End a statement with `;`, as in `select * from TABLE limit 10;`. Tab completes tables, columns and keywords.
  \d [TABLE]                 list the tables, or the columns of one
  \df                        list the functions
  set time zone 'NAME';      change the zone, such as 'Europe/Berlin'
  [STATEMENT] \g FILE        save all rows of this or the last statement as .csv, .json or .parquet
Ctrl-C stops a statement, and `exit`, \q or Ctrl-D leaves.";

pub(crate) async fn run(session: &Arc<Session>) -> Outcome {
    if io::stdin().is_terminal() {
        return interact(session).await;
    }
    let script = io::read_to_string(io::stdin());
    let script = script
        .map_err(|error| Failure::from(error).concerning("cannot read the statements as UTF-8"))?;
    let mut script = script + "\n;";
    while let Some(statement) = take_statement(&mut script) {
        if let Some(exit) = execute(session, &statement).await? {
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

/// Returns the zone of `set time zone 'NAME'` or `set timezone = 'NAME'`.
fn zone_of(statement: &str) -> Option<&str> {
    let (setting, zone) = statement
        .trim_end_matches([';', ' ', '\n'])
        .strip_suffix('\'')?
        .rsplit_once('\'')?;
    let setting: String = setting.to_lowercase().split_whitespace().collect();
    matches!(&*setting, "settimezone" | "settimezone=" | "settimezoneto").then_some(zone)
}

async fn execute(session: &Arc<Session>, statement: &str) -> Outcome {
    let Some(zone) = zone_of(statement) else {
        return session.run(statement).await;
    };
    session.set_time_zone(zone)?;
    if io::stdin().is_terminal() {
        writeln!(io::stderr(), "times are now in {zone}")?;
    }
    Ok(None)
}

/// A line that takes effect without a semicolon.
enum Command<'a> {
    Quit,
    Help,
    Run(String),
    /// The start of the line still belongs to the statement.
    Save {
        start: &'a str,
        file: &'a str,
    },
}

impl<'a> Command<'a> {
    /// `text` has the earlier lines of the statement.
    fn of(text: &str, line: &'a str) -> Option<Self> {
        // Within quotes or a comment, these characters are only text.
        let is_outside = |start: &str| {
            let mut rest = format!("{text}{start};");
            while take_statement(&mut rest).is_some() {}
            rest.is_empty()
        };
        if let Some((start, file)) = line
            .rsplit_once("\\g ")
            .filter(|(start, _)| is_outside(start))
        {
            let file = file
                .trim_end_matches([';', ' '])
                .trim_matches([' ', '\'', '"']);
            return Some(Self::Save { start, file });
        }

        let line = is_blank(text).then(|| line.trim_end_matches([';', ' ']).trim())?;
        Some(match line {
            "exit" | "quit" | "\\q" => Self::Quit,
            "\\d" | "\\dt" => Self::Run("show tables".to_owned()),
            "\\df" => Self::Run("show functions".to_owned()),
            _ if let Some(table) = line.strip_prefix("\\d ") => Self::Run(describing(table.trim())),
            _ if line == "help" || line.starts_with(['\\', '?']) => Self::Help,
            _ => return None,
        })
    }
}

/// The line editor with its history.
struct Terminal {
    editor: Editor<Completion, DefaultHistory>,
    /// `None` if the history cannot be saved.
    history: Option<PathBuf>,
}

impl Terminal {
    fn open(session: &Arc<Session>) -> rustyline::Result<Self> {
        let mut editor = Editor::with_config(
            Config::builder()
                .completion_type(CompletionType::List)
                .build(),
        )?;
        editor.set_helper(Some(Completion::new(session)));
        let history = std::env::home_dir().map(|home| home.join(HISTORY_FILE));
        if let Some(file) = &history {
            // There is none at the first start.
            drop(editor.load_history(file));
        }
        Ok(Self { editor, history })
    }

    fn read_line(&mut self, earlier_lines: &str) -> rustyline::Result<String> {
        let is_new = is_blank(earlier_lines);
        if let Some(completion) = self.editor.helper_mut() {
            earlier_lines.clone_into(&mut completion.earlier_lines);
            if is_new {
                completion.forget();
            }
        }
        self.editor.readline(if is_new { "sql> " } else { "...> " })
    }

    fn remember(&mut self, entry: &str) -> io::Result<()> {
        self.editor
            .add_history_entry(entry)
            .map_err(io::Error::other)?;
        if let Some(Err(error)) = self
            .history
            .as_ref()
            .map(|file| self.editor.append_history(file))
        {
            warn(&format!(
                "cannot save the history in ~/{HISTORY_FILE}: {error}"
            ));
            self.history = None;
        }
        Ok(())
    }
}

/// Replaces a leading `~/` as a shell does.
fn below_home(file: &str) -> PathBuf {
    let in_home = file.strip_prefix("~/").zip(std::env::home_dir());
    in_home.map_or_else(|| file.into(), |(file, home)| home.join(file))
}

fn report(outcome: Outcome) {
    if let Err(failure) = outcome {
        failure.print();
    }
}

async fn interact(session: &Arc<Session>) -> Outcome {
    let mut terminal = Terminal::open(session).map_err(io::Error::other)?;
    writeln!(io::stderr(), "{HELP}")?;
    let mut text = String::new();
    let mut last_query = String::new();
    loop {
        let line = match terminal.read_line(&text) {
            Ok(line) => line,
            Err(ReadlineError::Interrupted) => {
                text.clear();
                continue;
            }
            Err(ReadlineError::Eof) => return Ok(None),
            Err(error) => return Err(io::Error::other(error).into()),
        };

        match Command::of(&text, &line) {
            Some(Command::Quit) => return Ok(None),
            Some(Command::Help) => writeln!(io::stderr(), "{HELP}")?,
            Some(Command::Run(statement)) => {
                terminal.remember(&line)?;
                report(session.run(&statement).await);
            }
            Some(Command::Save { start, file }) => {
                terminal.remember(&format!("{text}{line}"))?;
                let statement = std::mem::take(&mut text) + start;
                if !is_blank(&statement) {
                    last_query = statement;
                }
                report(session.save(&last_query, &below_home(file)).await);
            }
            None => text.extend([&line, "\n"]),
        }

        while let Some(statement) = take_statement(&mut text) {
            terminal.remember(&statement)?;
            report(execute(session, &statement).await);
            if zone_of(&statement).is_none() {
                last_query = statement;
            }
        }
    }
}
