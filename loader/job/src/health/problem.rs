//! A lasting condition of a job or a dataset, with its name, its severity and its remedy.

use std::fmt;

use serde::Serialize;

/// The urgency of a problem. The worse one is the greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Severity {
    /// Somebody should look at it some day.
    Warning,
    /// Readers get late or wrong data, or nobody would hear of that.
    Critical,
}

impl Severity {
    /// Returns its name in JSON and in the metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }

    /// Returns the word for the worst severity of some problems, if there are any.
    #[must_use]
    pub const fn verdict(worst: Option<Self>) -> &'static str {
        match worst {
            None => "OK",
            Some(Self::Warning) => "WARNING",
            Some(Self::Critical) => "CRITICAL",
        }
    }
}

/// A problem. `logferry docs problems` explains each of their names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct HealthProblem {
    /// The name of its kind, such as `load-overdue`. It is the same in every release.
    pub name: &'static str,
    /// Its urgency.
    pub severity: Severity,
    /// A description of the condition, which never quotes a record.
    pub summary: String,
    /// The error or the findings behind it, which may quote a record.
    pub cause: Option<String>,
    /// The steps that end the problem. `JOB` in a command stands for the job file.
    pub remedy: String,
}

impl HealthProblem {
    #[doc(hidden)]
    #[must_use]
    pub fn critical(
        name: &'static str,
        summary: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self {
            name,
            severity: Severity::Critical,
            summary: summary.into(),
            cause: None,
            remedy: remedy.into(),
        }
    }

    /// Makes it a warning, unless `is_critical`.
    pub(crate) const fn critical_if(mut self, is_critical: bool) -> Self {
        if !is_critical {
            self.severity = Severity::Warning;
        }
        self
    }

    #[doc(hidden)]
    #[must_use]
    pub fn warning(
        name: &'static str,
        summary: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self::critical(name, summary, remedy).critical_if(false)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn because(self, cause: impl Into<Option<String>>) -> Self {
        let cause = cause.into();
        Self { cause, ..self }
    }

    /// Returns true unless it is a warning.
    #[must_use]
    pub fn is_critical(&self) -> bool {
        self.severity == Severity::Critical
    }
}

/// Shows all but the severity on one line.
impl fmt::Display for HealthProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.summary)?;
        if let Some(cause) = &self.cause {
            write!(f, ": {cause}")?;
        }
        write!(f, "; {} [{}]", self.remedy, self.name)
    }
}
