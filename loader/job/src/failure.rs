//! A command's failure: the message for the operator, and the exit code.

use std::io::Write as _;

use loader_pipeline::error::{Exit, NEXT_LINE};

use crate::text::printable;

/// A command's failure.
pub struct Failure {
    exit: Exit,
    error: anyhow::Error,
    problems: Vec<String>,
    remedy: Option<String>,
}

/// The result of a command. A partial success also has a non-zero exit status (76).
pub type Outcome = Result<Option<Exit>, Failure>;

impl Failure {
    /// A mistake in the call or a configuration.
    pub fn usage(problem: impl std::fmt::Display) -> Self {
        Self::new(Exit::Usage, anyhow::anyhow!("{problem}"))
    }

    /// A configuration with mistakes: each is a `caused by:` of its own.
    pub fn invalid(what: impl std::fmt::Display, problems: Vec<String>) -> Self {
        Self {
            problems,
            ..Self::usage(what)
        }
    }

    /// A failure with an exit status of its own.
    pub fn new(exit: Exit, error: impl Into<anyhow::Error>) -> Self {
        Self {
            exit,
            error: error.into(),
            problems: Vec::new(),
            remedy: None,
        }
    }

    /// Sets the remedy.
    #[must_use]
    pub fn try_this(mut self, remedy: impl Into<String>) -> Self {
        self.remedy = Some(remedy.into());
        self
    }

    /// Adds a next step to the remedy.
    #[must_use]
    #[doc(hidden)]
    pub fn and_then_try(mut self, step: &str) -> Self {
        self.remedy = Some(match self.remedy {
            Some(remedy) => format!("{remedy}; {step}"),
            None => step.to_owned(),
        });
        self
    }

    /// Adds context before the error.
    #[must_use]
    pub fn concerning(mut self, what: impl std::fmt::Display + Send + Sync + 'static) -> Self {
        self.error = self.error.context(what);
        self
    }

    /// Exit status.
    #[must_use]
    pub const fn exit(&self) -> Exit {
        self.exit
    }

    /// The error and its causes on one line.
    #[doc(hidden)]
    pub fn line(&self) -> String {
        printable(&format!("{:#}", self.error))
    }

    /// The mistakes of a configuration on one line, if it has any.
    pub(crate) fn mistakes(&self) -> Option<String> {
        (!self.problems.is_empty()).then(|| self.problems.join("; "))
    }

    /// The suggested fix.
    #[must_use]
    pub fn remedy(&self) -> Option<&str> {
        self.remedy.as_deref()
    }

    /// Formats the `error:`, `caused by:` and `try:` lines.
    #[must_use]
    pub fn report(&self) -> String {
        self.lines().map(|line| printable(&line) + "\n").collect()
    }

    /// Writes the [report](Self::report) to standard error.
    #[doc(hidden)]
    pub fn print(&self) {
        drop(std::io::stderr().write_all(self.report().as_bytes()));
    }

    fn lines(&self) -> impl Iterator<Item = String> {
        let causes = self.error.chain().skip(1).map(ToString::to_string);
        let causes = causes.chain(self.problems.iter().cloned());
        std::iter::once(format!("error: {}", self.error))
            .chain(causes.map(|cause| format!("caused by: {cause}")))
            .chain(remedy_lines(self.remedy()))
    }
}

/// The `try:` line, and the indented lines that continue it.
#[doc(hidden)]
pub fn remedy_lines(remedy: Option<&str>) -> impl Iterator<Item = String> {
    let lines = remedy.into_iter().flat_map(|text| text.split(NEXT_LINE));
    lines.enumerate().map(|(number, line)| match number {
        0 => format!("try: {line}"),
        _ => format!("     {line}"),
    })
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.report().trim_start_matches("error: ").trim_end())
    }
}

/// Shows the report, because that is what a `main` prints which returns a failure.
impl std::fmt::Debug for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self}")
    }
}

impl std::error::Error for Failure {}

impl From<loader_pipeline::error::Error> for Failure {
    fn from(error: loader_pipeline::error::Error) -> Self {
        Self {
            exit: error.exit(),
            problems: Vec::new(),
            remedy: error.remedy(),
            error: error.into(),
        }
    }
}

impl From<loader_dataset::Error> for Failure {
    fn from(error: loader_dataset::Error) -> Self {
        loader_pipeline::error::Error::from(error).into()
    }
}

impl From<broker_client::Error> for Failure {
    fn from(error: broker_client::Error) -> Self {
        let exit = match error.root() {
            broker_client::Error::InvalidConfig { .. }
            | broker_client::Error::BrokerTooOld { .. }
            | broker_client::Error::UnknownTopic { .. }
            | broker_client::Error::UnknownPartition { .. } => Exit::Usage,
            broker_client::Error::CorruptBatch { .. }
            | broker_client::Error::BatchTooLarge { .. }
            | broker_client::Error::RecordTooLarge { .. } => Exit::Data,
            broker_client::Error::OffsetOutOfRange { .. } => Exit::OffsetsGone,
            broker_client::Error::OutcomeUnknown { .. } => Exit::Failed,
            broker_client::Error::Kerberos { source } if source.is_in_settings() => Exit::Usage,
            broker_client::Error::Kafka { code, .. } if !code.retriable() => Exit::Usage,
            _ => Exit::Unavailable,
        };
        let remedy = error.remedy().to_owned();
        Self::new(exit, error).try_this(remedy)
    }
}

impl From<broker_registry::client::Error> for Failure {
    fn from(error: broker_registry::client::Error) -> Self {
        let exit = if error.is_usage() {
            Exit::Usage
        } else {
            Exit::Unavailable
        };
        let remedy = error.remedy();
        Self::new(exit, error).try_this(remedy)
    }
}

impl From<broker_registry::server::Error> for Failure {
    fn from(error: broker_registry::server::Error) -> Self {
        use broker_registry::server::Error;
        match error {
            Error::Brokers(error) => {
                Self::from(error).concerning("the registry cannot read its topic")
            }
            Error::Listen { .. } => Self::new(Exit::Unavailable, error)
                .try_this("choose a free address of this machine"),
            _ => Self::new(Exit::Usage, error).try_this("correct the topic, or name another one"),
        }
    }
}

impl From<loader_store::Error> for Failure {
    fn from(error: loader_store::Error) -> Self {
        loader_pipeline::error::Error::from(error).into()
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::new(Exit::Failed, error)
    }
}

impl From<serde_json::Error> for Failure {
    fn from(error: serde_json::Error) -> Self {
        Self::new(Exit::Failed, error)
    }
}

/// The worst outcome of several datasets, in the order 143, 2, 1, 69, 66, 65, 75, 76.
#[derive(Debug, Default)]
pub struct Worst {
    failure: Option<Failure>,
    exit: Option<Exit>,
    milder: Vec<Failure>,
}

const fn rank(exit: Exit) -> u8 {
    match exit {
        Exit::Stopped => 0,
        Exit::Usage => 1,
        Exit::Failed => 2,
        Exit::Unavailable => 3,
        Exit::OffsetsGone => 4,
        Exit::Data => 5,
        Exit::Fenced => 6,
        Exit::Partial => 7,
    }
}

impl Worst {
    /// Takes the outcome of one dataset.
    pub fn add(&mut self, result: Result<Option<Exit>, Failure>) {
        let failure = match result {
            Ok(None) => return,
            Ok(Some(exit)) => {
                if self.exit.is_none_or(|known| rank(exit) < rank(known)) {
                    self.exit = Some(exit);
                }
                return;
            }
            Err(failure) => failure,
        };
        match &mut self.failure {
            Some(known) if rank(known.exit()) <= rank(failure.exit()) => {
                self.milder.push(failure);
            }
            known => self.milder.extend(known.replace(failure)),
        }
    }

    /// Takes the result of a step beside the publication. Its failure counts as a partial success (76).
    #[doc(hidden)]
    pub fn add_aside(&mut self, result: Result<(), Failure>) {
        self.add(result.map(|()| None).map_err(|failure| Failure {
            exit: Exit::Partial,
            ..failure
        }));
    }

    /// The exit status so far; `None` for 0.
    #[must_use]
    pub fn exit(&self) -> Option<Exit> {
        self.failure.as_ref().map(Failure::exit).or(self.exit)
    }

    /// The worst failure so far.
    #[must_use]
    pub const fn failure(&self) -> Option<&Failure> {
        self.failure.as_ref()
    }

    /// Fails unless the exit status is 0.
    ///
    /// # Errors
    /// The worst failure, which also names the others.
    pub fn into_result(self) -> Result<(), Failure> {
        let Some(exit) = self.exit() else {
            return Ok(());
        };
        let mut worst = self.failure.unwrap_or_else(|| {
            Failure::new(exit, anyhow::anyhow!("only a part of the work was done"))
                .try_this("use `for_each`, whose reports say what is left")
        });
        let others = self
            .milder
            .iter()
            .map(|one| format!("also: {}", one.line()));
        worst.problems.extend(others);
        Err(worst)
    }

    /// Prints the milder failures and returns the worst outcome.
    ///
    /// # Errors
    /// The worst failure.
    pub fn outcome(self) -> Outcome {
        self.milder.iter().for_each(Failure::print);
        match self.failure {
            Some(failure) => Err(failure),
            None => Ok(self.exit),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_remedy_has_further_lines_and_they_are_indented() {
        let failure = Failure::usage("a\ntry: b")
            .concerning("c\r\nerror: d\0")
            .try_this("e\nerror: f\n     or g");
        assert_eq!(
            failure.report().lines().collect::<Vec<_>>(),
            [
                r"error: c\r\nerror: d\u{0}",
                r"caused by: a\ntry: b",
                r"try: e\nerror: f",
                "     or g",
            ]
        );
    }
}
