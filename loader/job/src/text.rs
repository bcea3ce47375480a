//! Numbers, names and foreign text as messages show them.

use std::sync::{LazyLock, OnceLock};

use regex::Regex;

/// The job file on this process's command line, quoted for a shell.
static JOB_FILE: OnceLock<String> = OnceLock::new();

/// Makes [`printable`] put this file in the place of `JOB` in advised commands, so that they can be pasted.
pub fn name_job_file(file: &str) {
    JOB_FILE.get_or_init(|| shell_quoted(file));
}

/// Puts a file, quoted for a shell, in the place of `JOB` in the commands that `text` advises.
pub fn with_job_file(text: &str, file: &str) -> String {
    let parts = text.split_inclusive('`').map(|part| {
        match part.split([' ', '`']).take(3).collect::<Vec<_>>()[..] {
            ["logferry", _, "JOB"] => part.replacen("JOB", file, 1),
            _ => part.to_owned(),
        }
    });
    parts.collect()
}

/// Returns a number with its noun: "1 run", "2 runs", "2 batches", "2 copies".
///
/// The last word of `noun` takes the plural. A negative number counts as 0.
pub fn counted(n: impl TryInto<u64>, noun: &str) -> String {
    let n = n.try_into().unwrap_or(0);
    if n == 1 {
        return format!("1 {noun}");
    }
    match noun.strip_suffix('y') {
        Some(stem) if !stem.ends_with(['a', 'e', 'o', 'u']) => format!("{n} {stem}ies"),
        _ if ["s", "x", "ch", "sh"].iter().any(|end| noun.ends_with(end)) => {
            format!("{n} {noun}es")
        }
        _ => format!("{n} {noun}s"),
    }
}

/// Returns milliseconds since the epoch as an RFC 3339 time, or "never".
pub fn time(ms: Option<i64>) -> String {
    match ms.map(jiff::Timestamp::from_millisecond) {
        Some(Ok(time)) => time.to_string(),
        _ => "never".to_owned(),
    }
}

/// Returns `word` in a form that a POSIX shell reads as this one word. Plain words stay bare.
pub fn shell_quoted(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "_-.,:/@%+=".contains(c);
    if !word.is_empty() && !word.starts_with('=') && word.chars().all(plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Returns `text` with control and invisible characters escaped: `\n`, `\u{1b}`, `\u{200b}`.
pub fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    let file = JOB_FILE.get().filter(|_| text.contains(" JOB"));
    let advice = file.map(|file| with_job_file(text, file));
    for c in advice.as_deref().unwrap_or(text).chars() {
        if is_visible(c) {
            shown.push(c);
        } else {
            shown.extend(c.escape_default());
        }
    }
    shown
}

/// Returns true if a terminal shows the character and does nothing else with it.
pub fn is_visible(c: char) -> bool {
    static ACCENT: LazyLock<Option<Regex>> =
        LazyLock::new(|| Regex::new(r"[\p{Grapheme_Extend}--\p{Format}]").ok());

    if c.is_ascii() {
        return !c.is_ascii_control();
    }

    // The standard library escapes what is invisible, but also accents and the vowel signs of many scripts.
    let is_accent = |accent: &Regex| accent.is_match(c.encode_utf8(&mut [0; 4]));
    c.escape_debug().len() == 1 || ACCENT.as_ref().is_some_and(is_accent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_noun_agrees_with_its_number() {
        assert_eq!(counted(1_usize, "run"), "1 run");
        assert_eq!(counted(0_i32, "run"), "0 runs");
        let plurals = ["batch", "copy", "unknown key"].map(|noun| counted(2_u64, noun));
        assert_eq!(plurals, ["2 batches", "2 copies", "2 unknown keys"]);
    }

    #[test]
    fn a_shell_reads_a_quoted_word_as_it_was() {
        assert_eq!(shell_quoted("hdfs://nn:8020/a-b"), "hdfs://nn:8020/a-b");
        for word in [
            "",
            "my data",
            "it's",
            "$HOME",
            "a;b",
            "*",
            "~",
            "a\nb",
            "[::1]:9092",
        ] {
            let script = format!("printf '<%s>' first {}", shell_quoted(word));
            let output = std::process::Command::new("sh")
                .args(["-c", &script])
                .output()
                .unwrap();
            assert_eq!(
                String::from_utf8(output.stdout).unwrap(),
                format!("<first><{word}>")
            );
        }
    }

    #[test]
    fn only_invisible_characters_are_escaped() {
        assert_eq!(
            printable("a\n\u{1b}\u{a0}\u{200b}"),
            r"a\n\u{1b}\u{a0}\u{200b}"
        );
        assert_eq!(printable("\u{200c}\u{202e}"), r"\u{200c}\u{202e}");
        let visible = "\"it's\" C:\\ größe e\u{301} 日本 हिन्दी …";
        assert_eq!(printable(visible), visible);
    }
}
