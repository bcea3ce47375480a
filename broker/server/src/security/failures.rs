//! Clients that were not let in: who, why, and how many without a line each.

use std::{
    collections::BTreeMap,
    fmt,
    net::SocketAddr,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use tracing::warn;

/// At most one warning about failed authentication in this time; the others are counted.
const WARN_INTERVAL: Duration = Duration::from_secs(10);
/// Reasons that are counted by themselves between two warnings; what comes beyond is counted together.
const MAX_REASONS: usize = 8;
/// Most characters of what a client says that are repeated.
const MAX_CHARS: usize = 128;

/// Why a client is not let in, and who it said it was. For the log, not for the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal {
    reason: String,
    user: Option<String>,
    mechanism: Option<String>,
}

impl Refusal {
    /// For a reason, which holds nothing of what the client said.
    pub(crate) fn new(reason: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            user: None,
            mechanism: None,
        }
    }

    /// As whom it wanted to be let in: its own words, however long and strange.
    pub(super) fn of_user(mut self, user: Option<&str>) -> Self {
        self.user = user.map(printable);
        self
    }

    /// How: its own words, too.
    pub(super) fn by_mechanism(mut self, mechanism: &str) -> Self {
        self.mechanism = Some(printable(mechanism));
        self
    }
}

impl From<&str> for Refusal {
    fn from(reason: &str) -> Self {
        Self::new(reason)
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}

/// What a stranger says, in one line of bounded length that does nothing to a terminal.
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

/// Tells of clients that were not let in, at most every ten seconds.
#[derive(Debug, Default)]
pub(super) struct Failures(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    warned: Option<Instant>,
    unsaid: Unsaid,
}

/// How many had no line of their own, by reason.
#[derive(Debug, Default, PartialEq, Eq)]
struct Unsaid {
    by_reason: BTreeMap<String, u64>,
    beyond: u64,
}

impl Unsaid {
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

impl fmt::Display for Unsaid {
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

impl Failures {
    /// Tells of one, with how many had no line since the last; or counts it.
    pub(super) fn note(&self, peer: SocketAddr, listener: &str, refusal: &Refusal) {
        let Some(unsaid) = self.due(&refusal.reason) else {
            return;
        };
        let Refusal {
            reason,
            user,
            mechanism,
        } = refusal;
        let (user, mechanism) = (user.as_deref(), mechanism.as_deref());
        let others = unsaid.count();
        let others_by_reason = (others > 0).then(|| unsaid.to_string());
        warn!(
            %peer, listener, user, mechanism, reason, others, others_by_reason,
            "client authentication failed"
        );
    }

    /// What was not said, if it is time to say something again.
    fn due(&self, reason: &str) -> Option<Unsaid> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let due = state
            .warned
            .is_none_or(|last| last.elapsed() >= WARN_INTERVAL);
        if !due {
            state.unsaid.add(reason);
            return None;
        }
        state.warned = Some(Instant::now());
        Some(std::mem::take(&mut state.unsaid))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_client_says_is_one_line_of_bounded_length() {
        assert_eq!(printable("zoë o'hara"), "zoë o'hara");
        assert_eq!(
            printable("a\nb\x1b[31m\u{202e}"),
            "a\\nb\\u{1b}[31m\\u{202e}"
        );
        let long = printable(&"x".repeat(5000));
        assert_eq!(long, format!("{}…", "x".repeat(MAX_CHARS)));
    }

    #[test]
    fn those_without_a_line_are_counted_by_reason_and_not_without_bound() {
        let failures = Failures::default();
        assert_eq!(failures.due("first"), Some(Unsaid::default()));
        for reason in ["wrong", "late", "wrong"] {
            assert_eq!(failures.due(reason), None);
        }
        let unsaid = std::mem::take(&mut failures.0.lock().unwrap().unsaid);
        assert_eq!(unsaid.to_string(), "1 × late; 2 × wrong");
        let mut many = unsaid;
        for n in 0..100 {
            many.add(&format!("reason {n}"));
        }
        assert_eq!((many.by_reason.len(), many.count()), (MAX_REASONS, 103));
        assert!(many.to_string().ends_with("94 × other reasons"), "{many}");
    }
}
