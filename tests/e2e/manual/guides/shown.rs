//! The comparison of a line that a guide shows with a line that was printed.
//!
//! `…` matches any text, and runs of spaces are equal. A number matches any other only in a time, a date, a duration, a
//! size, a rate or a port. The unit of a duration or a size may change with it.

/// Dates, times and milliseconds since 1970, with a zero for each digit.
const TIMES: [&str; 6] = [
    "0000-00-00",
    "-00T00",
    "00:00",
    ":00:00",
    "hour=00",
    "0000000000000",
];
const DURATIONS: &[&str] = &[
    "µs", "ms", "s", "m", "min", "h", "d", "seconds", "minutes", "hours", "days",
];
const SIZES: &[&str] = &["B", "bytes", "kB", "KiB", "MB", "MiB", "GB", "GiB"];

pub(super) fn matches(shown: &str, printed: &str) -> bool {
    let [shown, printed] =
        [shown, printed].map(|line| Vec::from_iter(line.split_whitespace()).join(" "));
    ends_match(&shown, &shown, &printed)
}

/// Compares `shown`, which is an end of `line`, with `printed`.
fn ends_match(line: &str, shown: &str, printed: &str) -> bool {
    let go_on = |shown, printed| ends_match(line, shown, printed);
    if let Some(rest) = shown.strip_prefix('…') {
        return (0..=printed.len())
            .filter_map(|at| printed.get(at..))
            .any(|end| go_on(rest, end));
    }
    for units in [DURATIONS, SIZES] {
        if let (Some(shown), Some(printed)) =
            (after_quantity(shown, units), after_quantity(printed, units))
        {
            return go_on(shown, printed);
        }
    }
    if let (Some((number, rest)), Some((other, printed))) =
        (split_number(shown), split_number(printed))
    {
        let before = line.strip_suffix(shown).unwrap();
        let is_alike = number == other || may_vary(before, number, rest);
        return (is_alike || (rest.starts_with('…') && other.starts_with(number)))
            && go_on(rest, printed);
    }
    let (mut shown, mut printed) = (shown.chars(), printed.chars());
    let first = shown.next();
    first == printed.next() && (first.is_none() || go_on(shown.as_str(), printed.as_str()))
}

/// Splits a number, such as `1.5`, from the start of a text.
fn split_number(text: &str) -> Option<(&str, &str)> {
    let number = text
        .split(|c: char| !c.is_ascii_digit() && c != '.')
        .next()?;
    let is_number = number.starts_with(|c: char| c.is_ascii_digit());
    is_number.then(|| text.split_at(number.trim_end_matches('.').len()))
}

/// Returns the text after a quantity, such as `2 KiB` or `1h 5min`.
fn after_quantity<'a>(text: &'a str, units: &[&str]) -> Option<&'a str> {
    let unit = split_number(text)?.1.trim_start();
    let rest = unit.trim_start_matches(char::is_alphabetic);
    let is_unit = units.contains(&unit.strip_suffix(rest)?);
    is_unit.then(|| after_quantity(rest.trim_start(), units).unwrap_or(rest))
}

/// Returns true for a number in a time, a date, a rate or a port.
fn may_vary(before: &str, number: &str, after: &str) -> bool {
    let shape = [before, number, after]
        .concat()
        .replace(|c: char| c.is_ascii_digit(), "0");
    let mut times = TIMES.iter().flat_map(|time| shape.match_indices(time));
    let is_time = times.any(|(at, time)| (at..at + time.len()).contains(&before.len()));
    let after_noun = after.trim_start().trim_start_matches(char::is_alphabetic);
    let is_rate = ["/s", " a second", " per second"]
        .iter()
        .any(|per| after_noun.starts_with(per));
    let follows_host = before.strip_suffix(':').is_some_and(|host| {
        host.ends_with(char::is_alphabetic) || host.ends_with(".1") || host.ends_with(".0")
    });
    is_time || is_rate || (follows_host && number.len() >= 4)
}

#[test]
fn only_numbers_that_vary_between_runs_may_differ() {
    for (shown, printed, is_match) in [
        ("3 rows,  900 B in 80 ms", "3 rows, 1.1 KiB in 1.2 s", true),
        ("dt=2026-01-02/hour=03", "dt=2027-11-12/hour=13", true),
        ("2026-01-02T03:04:05Z", "2027-11-12T13:14:15.678Z", true),
        (
            "127.0.0.1:9092: 5 rows/s",
            "127.0.0.1:20001: 61 rows/s",
            true,
        ),
        ("run … done…", "run 7 is done", true),
        ("3 rows in 1 s", "4 rows in 1 s", false),
        ("3 snapshots", "30 snapshots", false),
        ("run=000001", "run=000002", false),
        ("offsets 0..5", "offsets 0..6", false),
        (r#"{"id":1000}"#, r#"{"id":2000}"#, false),
        ("healthy", "not healthy", false),
        ("healthy", "healthy but late", false),
    ] {
        assert_eq!(matches(shown, printed), is_match, "{shown} | {printed}");
    }
}
