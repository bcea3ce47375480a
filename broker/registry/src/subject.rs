//! Subjects in Confluent's contexts. `:.dc2:orders` is the subject `orders` in the context `.dc2`, which has its own ids.

/// Splits a subject into its context, such as `.dc2`, and the rest. The default context is empty.
pub(crate) fn split(subject: &str) -> (&str, &str) {
    match subject.strip_prefix(':') {
        Some(rest) if rest.starts_with('.') => match rest.split_once(':').unwrap_or((rest, "")) {
            (".", name) => ("", name),
            parts => parts,
        },
        _ => ("", subject),
    }
}

pub(crate) fn context_of(subject: &str) -> &str {
    split(subject).0
}

/// The inverse of [`split`]. An empty name stands for the context itself.
pub(crate) fn join(context: &str, name: &str) -> String {
    match context {
        "" => name.to_owned(),
        _ => format!(":{context}:{name}"),
    }
}

/// Spells a subject in the one way in which it is stored. If it names no context, it is in `context`.
pub(crate) fn qualified(subject: &str, context: &str) -> String {
    let (own, name) = split(subject);
    join(if name == subject { context } else { own }, name)
}

/// Returns the context that people write as `dc2`, `.dc2` or `:.dc2:`.
pub(crate) fn context_named(name: &str) -> String {
    let name = name.trim_matches(':');
    match name.strip_prefix('.').unwrap_or(name) {
        "" => String::new(),
        name => format!(".{name}"),
    }
}
