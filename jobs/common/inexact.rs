//! Marks the lines of JSON in which `sql` has printed values inexactly, so that `produce --schema` can refuse them.
//!
//! Bytes that are printed as text cannot be told from base64, nor a rounded time from an exact one. The mark is a space and
//! some tabs before the closing brace, so the line means the same to every other reader of JSON.

/// The kinds of inexact values in a line.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Inexact {
    pub has_bytes_as_text: bool,
    pub has_rounded_times: bool,
}

impl Inexact {
    const fn line_end(self) -> Option<&'static [u8]> {
        match (self.has_bytes_as_text, self.has_rounded_times) {
            (false, false) => None,
            (true, false) => Some(b" \t}"),
            (false, true) => Some(b" \t\t}"),
            (true, true) => Some(b" \t\t\t}"),
        }
    }

    /// Marks the JSON object with which `text` ends, unless its values are exact.
    pub fn mark(self, text: &mut Vec<u8>) {
        if let Some(end) = self.line_end()
            && text.pop_if(|last| *last == b'}').is_some()
        {
            text.extend_from_slice(end);
        }
    }

    /// Returns the mark of a line, and the line without it.
    #[must_use]
    pub fn of_line(line: &[u8]) -> Option<(Self, Vec<u8>)> {
        if !line.ends_with(b"\t}") {
            return None;
        }

        let kinds = [(true, false), (false, true), (true, true)];
        kinds
            .into_iter()
            .find_map(|(has_bytes_as_text, has_rounded_times)| {
                let kind = Self {
                    has_bytes_as_text,
                    has_rounded_times,
                };
                let start = line.strip_suffix(kind.line_end()?)?;
                Some((kind, [start, b"}"].concat()))
            })
    }
}
