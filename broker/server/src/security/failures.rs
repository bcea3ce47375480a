//! Rate-limited logging of authentication failures.

use std::{
    collections::BTreeMap,
    fmt,
    net::SocketAddr,
    time::{Duration, Instant},
};

use broker_common::sync::Mutex;
use tracing::warn;

/// At most one warning about failed authentication in this time; the others are counted.
const WARN_INTERVAL: Duration = Duration::from_secs(10);
/// Distinct reasons counted between two warnings; further reasons share one count.
const MAX_REASONS: usize = 8;
/// Maximum characters of client-supplied text that are logged.
const MAX_CHARS: usize = 128;

/// An authentication failure and the identity that the client claimed. Logged, never sent to the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AuthFailure {
    reason: String,
    user: Option<String>,
    mechanism: Option<String>,
}

impl AuthFailure {
    /// Creates a refusal. `reason` must not contain client-supplied text.
    pub(crate) fn new(reason: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            user: None,
            mechanism: None,
        }
    }

    /// Adds the user name, which is untrusted.
    pub(super) fn of_user(mut self, user: Option<&str>) -> Self {
        self.user = user.map(printable);
        self
    }

    /// Adds the mechanism name, which is untrusted.
    pub(super) fn by_mechanism(mut self, mechanism: &str) -> Self {
        self.mechanism = Some(printable(mechanism));
        self
    }
}

impl From<&str> for AuthFailure {
    fn from(reason: &str) -> Self {
        Self::new(reason)
    }
}

impl fmt::Display for AuthFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}

/// Escapes and truncates untrusted text to one line that is safe for a terminal.
pub(crate) fn printable(said: &str) -> String {
    let mut characters = said.chars();
    let mut shown: String = (&mut characters)
        .take(MAX_CHARS)
        .flat_map(|character| {
            let quote = matches!(character, '\'' | '"');
            let plain = quote.then_some(character);
            let escaped = (!quote).then(|| character.escape_debug());
            plain.into_iter().chain(escaped.into_iter().flatten())
        })
        .collect();
    if characters.next().is_some() {
        shown.push('…');
    }
    shown
}

/// Logs authentication failures at most once every ten seconds.
#[derive(Debug, Default)]
pub(super) struct AuthFailureLog(Mutex<FailureLogState>);

#[derive(Debug, Default)]
struct FailureLogState {
    warned: Option<Instant>,
    suppressed: SuppressedFailures,
}

/// Counts of suppressed failures, by reason.
#[derive(Debug, Default, PartialEq, Eq)]
struct SuppressedFailures {
    by_reason: BTreeMap<String, u64>,
    beyond: u64,
}

impl SuppressedFailures {
    fn add(&mut self, reason: &str) {
        if let Some(count) = self.by_reason.get_mut(reason) {
            *count += 1;
        } else if self.by_reason.len() < MAX_REASONS {
            self.by_reason.insert(reason.to_owned(), 1);
        } else {
            self.beyond += 1;
        }
    }

    fn count(&self) -> u64 {
        self.by_reason.values().sum::<u64>() + self.beyond
    }
}

impl fmt::Display for SuppressedFailures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts: Vec<String> = self
            .by_reason
            .iter()
            .map(|(reason, count)| format!("{count} × {reason}"))
            .collect();
        if self.beyond > 0 {
            parts.push(format!("{} × other reasons", self.beyond));
        }
        f.write_str(&parts.join("; "))
    }
}

impl AuthFailureLog {
    /// Logs a failure with the counts suppressed since the last line, or only counts it.
    pub(super) fn note(&self, peer: SocketAddr, listener: &str, refusal: &AuthFailure) {
        let Some(suppressed) = self.due(&refusal.reason) else {
            return;
        };
        let AuthFailure {
            reason,
            user,
            mechanism,
        } = refusal;
        let (user, mechanism) = (user.as_deref(), mechanism.as_deref());
        let others = suppressed.count();
        let others_by_reason = (others > 0).then(|| suppressed.to_string());
        warn!(
            %peer, listener, user, mechanism, reason, others, others_by_reason,
            "client authentication failed"
        );
    }

    /// Returns the suppressed counts if another line is due.
    fn due(&self, reason: &str) -> Option<SuppressedFailures> {
        let mut state = self.0.lock();
        let due = state
            .warned
            .is_none_or(|last| last.elapsed() >= WARN_INTERVAL);
        if !due {
            state.suppressed.add(reason);
            return None;
        }
        state.warned = Some(Instant::now());
        Some(std::mem::take(&mut state.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_text_becomes_one_line_of_bounded_length() {
        assert_eq!(printable("zoë o'hara"), "zoë o'hara");
        assert_eq!(
            printable("a\nb\x1b[31m\u{202e}"),
            "a\\nb\\u{1b}[31m\\u{202e}"
        );
        let long = printable(&"x".repeat(5000));
        assert_eq!(long, format!("{}…", "x".repeat(MAX_CHARS)));
    }

    #[test]
    fn unlogged_failures_are_counted_by_reason_up_to_a_limit() {
        let failures = AuthFailureLog::default();
        assert_eq!(failures.due("first"), Some(SuppressedFailures::default()));
        for reason in ["wrong", "late", "wrong"] {
            assert_eq!(failures.due(reason), None);
        }
        let suppressed = std::mem::take(&mut failures.0.lock().suppressed);
        assert_eq!(suppressed.to_string(), "1 × late; 2 × wrong");
        let mut many = suppressed;
        for n in 0..100 {
            many.add(&format!("reason {n}"));
        }
        assert_eq!((many.by_reason.len(), many.count()), (MAX_REASONS, 103));
        assert!(many.to_string().ends_with("94 × other reasons"), "{many}");
    }
}
