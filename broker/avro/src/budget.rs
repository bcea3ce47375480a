//! A limit on the work that checking and comparing schemas may take. Small schemas can ask for a great deal of it.

use thiserror::Error;

/// The steps of a new budget.
pub const MAX_STEPS: usize = 2_000_000;
/// The bytes of text that count as one step.
const BYTES_PER_STEP: usize = 64;

/// The steps that are left. A step is one value of a default, one comparison of two types, or 64 bytes of text.
#[derive(Debug)]
pub struct Budget {
    left: Option<usize>,
}

/// The error of work that exceeds its [`Budget`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("checking the schema exceeds the limit of {MAX_STEPS} steps")]
#[non_exhaustive]
pub struct OverBudget;

impl Default for Budget {
    fn default() -> Self {
        Self {
            left: Some(MAX_STEPS),
        }
    }
}

#[expect(
    clippy::missing_errors_doc,
    reason = "each method fails once the budget is exceeded"
)]
impl Budget {
    /// Takes steps from the budget.
    pub fn spend(&mut self, steps: usize) -> Result<(), OverBudget> {
        self.left = self.left.and_then(|left| left.checked_sub(steps));
        self.check()
    }

    /// Takes the steps for reading or writing a text.
    pub fn spend_bytes(&mut self, bytes: usize) -> Result<(), OverBudget> {
        self.spend(bytes / BYTES_PER_STEP)
    }

    /// Tells whether earlier work has exceeded the budget.
    pub fn check(&self) -> Result<(), OverBudget> {
        self.left.map(drop).ok_or(OverBudget)
    }
}
