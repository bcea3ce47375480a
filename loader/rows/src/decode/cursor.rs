//! A strict JSON reader for one record (RFC 8259). It handles grammar, strings and numbers, but no schemas.

use std::str;

use super::scanning::{QuotedKey, leading_digits, plain_end};

/// The maximum nesting depth of arrays and objects, including the record itself.
pub(crate) const MAX_DEPTH: usize = 128;

/// The reason that a value cannot be read. It is formatted only when a record is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FaultKind {
    /// No bytes at all.
    Empty,
    /// Only white space.
    Blank,
    /// The record is another kind of value.
    NotAnObject,
    /// Not UTF-8.
    Utf8,
    /// The record ends inside a value.
    Truncated,
    /// Something follows the record.
    Trailing,
    /// The grammar expects another token.
    Expected(&'static str),
    /// Nested deeper than [`MAX_DEPTH`].
    TooDeep,
    /// A key appears twice in one object.
    DuplicateKey,
    /// null for a required column.
    Null,
    /// A required column has no field.
    Missing,
    /// The value does not have the column's type.
    NotA(&'static str),
    /// The right type, but outside the column's range.
    OutOfRange(&'static str),
    /// A value that the column could only hold rounded.
    Inexact(&'static str),
    /// More bytes than one Arrow array may hold.
    TooLarge,
    /// More decoded bytes than one row may have.
    RowTooLarge,
}

/// A [`FaultKind`] and the byte of the record where it was seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) at: usize,
    pub(crate) kind: FaultKind,
}

impl FaultKind {
    pub(crate) const fn at(self, at: usize) -> Fault {
        Fault { at, kind: self }
    }
}

/// The text of a number, its grammar checked.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NumberText<'a> {
    pub(crate) text: &'a str,
    /// Neither fraction nor exponent.
    pub(crate) integer: bool,
}

impl NumberText<'_> {
    /// Returns true unless the float gives this number again when it is printed with as many digits.
    pub(crate) fn loses_digits_as(&self, float: impl std::fmt::LowerExp) -> bool {
        let digits = |text: &str| {
            let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
            let all = mantissa.replace(['-', '.'], "");
            all.trim_matches('0').to_owned()
        };

        let own = digits(self.text);
        let decimals = own.len().saturating_sub(1);
        own != digits(&format!("{float:e}")) && own != digits(&format!("{float:.decimals$e}"))
    }

    /// Returns true if this is an integer that changes when it becomes a double.
    #[inline]
    pub(crate) fn is_rounded_as_double(&self) -> bool {
        // A double holds every integer of 15 digits.
        self.integer
            && self.text.len() > 15
            && self
                .text
                .parse::<f64>()
                .is_ok_and(|double| format!("{double:.0}") != self.text)
    }
}

/// A position in one record. Every byte before `at` has been validated.
#[derive(Debug, Clone)]
pub(crate) struct JsonCursor<'a> {
    text: &'a str,
    bytes: &'a [u8],
    at: usize,
}

impl<'a> JsonCursor<'a> {
    /// Validates the record's UTF-8, so that strings can later be copied unchanged.
    pub(crate) fn new(bytes: &'a [u8]) -> Result<Self, Fault> {
        match simdutf8::basic::from_utf8(bytes) {
            Ok(text) => Ok(Self::of_text(text)),
            Err(_) => Err(FaultKind::Utf8
                .at(str::from_utf8(bytes).map_or_else(|error| error.valid_up_to(), str::len))),
        }
    }

    #[inline]
    pub(crate) const fn of_text(text: &'a str) -> Self {
        Self {
            text,
            bytes: text.as_bytes(),
            at: 0,
        }
    }

    #[inline]
    pub(crate) const fn at(&self) -> usize {
        self.at
    }

    /// Moves to a position that this cursor or a copy has had.
    #[inline]
    pub(crate) const fn seek(&mut self, at: usize) {
        self.at = at;
    }

    /// The text from `start` to here.
    #[inline(always)]
    pub(crate) fn since(&self, start: usize) -> &'a str {
        self.text.get(start..self.at).unwrap_or_default()
    }

    #[inline]
    pub(crate) fn peek(&self) -> Option<u8> {
        self.bytes.get(self.at).copied()
    }

    /// A fault at this position; at the end of the record it is a truncation.
    #[cold]
    pub(crate) fn fault(&self, kind: FaultKind) -> Fault {
        let ended = self.at >= self.bytes.len();
        let cut = ended && matches!(kind, FaultKind::Expected(_));
        let kind = if cut { FaultKind::Truncated } else { kind };
        Fault { at: self.at, kind }
    }

    #[inline]
    pub(crate) fn skip_space(&mut self) {
        while let Some(b' ' | b'\n' | b'\t' | b'\r') = self.peek() {
            self.at += 1;
        }
    }

    /// Consumes `byte` if it is next.
    #[inline]
    pub(crate) fn accept(&mut self, byte: u8) -> bool {
        let found = self.peek() == Some(byte);
        self.at += usize::from(found);
        found
    }

    /// Consumes `separator` if it is next, and at most one space after it.
    #[inline(always)]
    pub(super) fn accept_separator(&mut self, separator: u8) -> bool {
        if self.peek() != Some(separator) {
            return false;
        }
        self.at += 1;
        if self.peek() == Some(b' ') {
            // The hint forces a branch, so that the processor need not wait for this byte to know the next position.
            std::hint::cold_path();
            self.at += 1;
        }
        true
    }

    /// Consumes `token` if it is next.
    #[inline]
    pub(crate) fn accept_all(&mut self, token: &[u8]) -> bool {
        let found = self
            .bytes
            .get(self.at..)
            .is_some_and(|rest| rest.starts_with(token));
        if found {
            self.at += token.len();
        }
        found
    }

    /// Consumes `key` if it is next.
    #[inline(always)]
    pub(super) fn accept_key(&mut self, key: &QuotedKey) -> bool {
        let length = key.length_in(self.bytes.get(self.at..).unwrap_or_default());
        self.at += length;
        length > 0
    }

    #[inline]
    pub(crate) fn expect(&mut self, byte: u8, name: &'static str) -> Result<(), Fault> {
        if self.accept(byte) {
            Ok(())
        } else {
            Err(self.fault(FaultKind::Expected(name)))
        }
    }

    /// Consumes the delimiter after a member or element. Returns true for a comma and false for `close`.
    #[inline]
    pub(crate) fn more(&mut self, close: u8, name: &'static str) -> Result<bool, Fault> {
        self.skip_space();
        if self.accept(b',') {
            self.skip_space();
            return Ok(true);
        }
        self.expect(close, name).map(|()| false)
    }

    /// Reads a string and returns its content if it has no escapes. Otherwise returns `None` and replaces
    /// `unescaped` with the content.
    #[inline]
    pub(crate) fn string(&mut self, unescaped: &mut String) -> Result<Option<&'a str>, Fault> {
        self.string_with(unescaped, None)
    }

    /// Consumes the next token if it is a string without escapes, and returns its content.
    #[inline(always)]
    pub(super) fn plain_string(&mut self) -> Option<&'a [u8]> {
        let start = (self.peek()? == b'"').then_some(self.at + 1)?;
        let end = plain_end(self.bytes, start);
        self.at = (*self.bytes.get(end)? == b'"').then_some(end + 1)?;
        self.bytes.get(start..end)
    }

    /// Like [`Self::string`], but replaces a lone surrogate, which the grammar allows and UTF-8 cannot hold. It is for
    /// text that is only compared or copied as written.
    #[inline]
    pub(crate) fn lossy_string(
        &mut self,
        unescaped: &mut String,
    ) -> Result<Option<&'a str>, Fault> {
        self.string_with(unescaped, Some(char::REPLACEMENT_CHARACTER))
    }

    #[inline(always)]
    fn string_with(
        &mut self,
        unescaped: &mut String,
        replacement: Option<char>,
    ) -> Result<Option<&'a str>, Fault> {
        self.expect(b'"', "a string")?;
        let start = self.at;
        self.at = plain_end(self.bytes, self.at);
        if self.peek() == Some(b'"') {
            let text = self.since(start);
            self.at += 1;
            return Ok(Some(text));
        }
        self.escaped_rest(start, unescaped, replacement)?;
        Ok(None)
    }

    #[cold]
    fn escaped_rest(
        &mut self,
        start: usize,
        out: &mut String,
        replacement: Option<char>,
    ) -> Result<(), Fault> {
        out.clear();
        // A new buffer would otherwise grow several times.
        out.reserve(64);
        out.push_str(self.since(start));
        loop {
            let start = self.at;
            self.at = plain_end(self.bytes, self.at);
            out.push_str(self.since(start));
            if self.accept(b'"') {
                return Ok(());
            }
            if self.peek() != Some(b'\\') {
                return Err(self.fault(FaultKind::Expected("no control character in a string")));
            }
            let escape_at = self.at;
            self.at += 1;
            let Some(letter) = self.peek() else {
                return Err(self.fault(FaultKind::Truncated));
            };
            self.at += 1;
            let plain = match letter {
                b'"' => '"',
                b'\\' => '\\',
                b'/' => '/',
                b'b' => '\u{8}',
                b'f' => '\u{c}',
                b'n' => '\n',
                b'r' => '\r',
                b't' => '\t',
                b'u' => self.unicode_escape()?.or(replacement).ok_or_else(|| {
                    FaultKind::NotA("text with surrogates in pairs").at(escape_at)
                })?,
                _ => {
                    self.at = escape_at;
                    return Err(self.fault(FaultKind::Expected("a known escape")));
                }
            };
            out.push(plain);
        }
    }

    /// Reads the four digits after `\u`, and a second escape if the two are a pair of surrogates. Returns `None` for a
    /// lone surrogate.
    fn unicode_escape(&mut self) -> Result<Option<char>, Fault> {
        let first = self.four_hex_digits()?;
        let after_first = self.at;
        if (0xD800..0xDC00).contains(&first) && self.accept_all(b"\\u") {
            let second = self.four_hex_digits()?;
            if (0xDC00..0xE000).contains(&second) {
                let code = 0x1_0000 + ((first - 0xD800) << 10) + (second - 0xDC00);
                return Ok(char::from_u32(code));
            }
            self.at = after_first;
        }
        Ok(char::from_u32(first))
    }

    fn four_hex_digits(&mut self) -> Result<u32, Fault> {
        let mut code = 0;
        for _ in 0..4 {
            let digit = self.peek().and_then(|byte| char::from(byte).to_digit(16));
            let Some(digit) = digit else {
                return Err(self.fault(FaultKind::Expected("four hex digits")));
            };
            code = code * 16 + digit;
            self.at += 1;
        }
        Ok(code)
    }

    /// Reads an integer exactly. A fraction, an exponent (also of a whole number) or a value beyond
    /// 64 bits is a fault at the number's start.
    #[inline(always)]
    pub(crate) fn integer(&mut self, wanted: &'static str) -> Result<i64, Fault> {
        match self.plain_integer() {
            Some(value) => Ok(value),
            None => self.checked_integer(wanted),
        }
    }

    /// Consumes the next token if it is an integer whose magnitude fits an `i64`.
    #[inline(always)]
    pub(super) fn plain_integer(&mut self) -> Option<i64> {
        let rest = self.bytes.get(self.at..)?;
        let (sign, unsigned) = rest
            .strip_prefix(b"-")
            .map_or((1, rest), |unsigned| (-1, unsigned));
        let (value, digits) = leading_digits(unsigned);
        let magnitude = i64::try_from(value).ok()?;
        // With more digits, the value may have wrapped around.
        if !(1..=19).contains(&digits)
            || (digits > 1 && unsigned.first() == Some(&b'0'))
            || matches!(unsigned.get(digits), Some(b'.' | b'e' | b'E'))
        {
            return None;
        }
        self.at = self.bytes.len() - unsigned.len() + digits;
        Some(sign * magnitude)
    }

    #[inline(never)]
    fn checked_integer(&mut self, wanted: &'static str) -> Result<i64, Fault> {
        let start = self.at;
        self.accept(b'-');
        let digits_at = self.at;
        let (_, digits) = leading_digits(self.bytes.get(digits_at..).unwrap_or_default());
        self.at += digits;
        if digits > 1 && self.bytes.get(digits_at) == Some(&b'0') {
            return Err(FaultKind::Expected("no zero in front of digits").at(digits_at));
        }
        if digits == 0 || matches!(self.peek(), Some(b'.' | b'e' | b'E')) {
            return Err(self.mismatch(start, wanted));
        }
        let exact = self.since(start).parse();
        exact.map_err(|_| FaultKind::OutOfRange(wanted).at(start))
    }

    /// Returns the fault for the value at `start`, which is not of the `wanted` type. It distinguishes
    /// malformed JSON from a valid value of another type.
    #[cold]
    pub(crate) fn mismatch(&mut self, start: usize, wanted: &'static str) -> Fault {
        self.at = start;
        match self.skip_value(0) {
            Ok(()) => FaultKind::NotA(wanted).at(start),
            Err(fault) => fault,
        }
    }

    /// Reads a number's text and checks its grammar.
    pub(crate) fn number(&mut self) -> Result<NumberText<'a>, Fault> {
        const DIGIT: FaultKind = FaultKind::Expected("a digit");
        let start = self.at;
        self.accept(b'-');
        if !self.accept(b'0') && self.digits() == 0 {
            return Err(self.fault(DIGIT));
        }
        let mut integer = true;
        if self.accept(b'.') {
            integer = false;
            if self.digits() == 0 {
                return Err(self.fault(DIGIT));
            }
        }
        if let Some(b'e' | b'E') = self.peek() {
            integer = false;
            self.at += 1;
            if !self.accept(b'-') {
                self.accept(b'+');
            }
            if self.digits() == 0 {
                return Err(self.fault(DIGIT));
            }
        }
        Ok(NumberText {
            text: self.since(start),
            integer,
        })
    }

    fn digits(&mut self) -> usize {
        let start = self.at;
        while let Some(b'0'..=b'9') = self.peek() {
            self.at += 1;
        }
        self.at - start
    }

    /// Reads any one value and checks its grammar, strings and depth. `depth` is the depth of the enclosing
    /// value.
    pub(crate) fn skip_value(&mut self, depth: usize) -> Result<(), Fault> {
        match self.peek() {
            Some(b'"') => self.skip_string(),
            Some(b'{') => {
                self.enter(depth)?;
                self.skip_space();
                if self.accept(b'}') {
                    return Ok(());
                }
                loop {
                    self.skip_string()?;
                    self.skip_space();
                    self.expect(b':', "`:`")?;
                    self.skip_space();
                    if self.plain_string().is_none() && self.plain_integer().is_none() {
                        self.skip_value(depth + 1)?;
                    }
                    if !self.more(b'}', "`,` or `}`")? {
                        return Ok(());
                    }
                }
            }
            Some(b'[') => {
                self.enter(depth)?;
                self.skip_space();
                if self.accept(b']') {
                    return Ok(());
                }
                loop {
                    self.skip_value(depth + 1)?;
                    if !self.more(b']', "`,` or `]`")? {
                        return Ok(());
                    }
                }
            }
            Some(b'-' | b'0'..=b'9') => self.number().map(drop),
            Some(_) | None => self.literal(),
        }
    }

    /// Reads any one value as [`Self::skip_value`] does, and returns its text.
    pub(crate) fn value_text(&mut self, depth: usize) -> Result<&'a str, Fault> {
        let start = self.at;
        self.skip_value(depth)?;
        Ok(self.since(start))
    }

    /// Consumes the opening bracket of a value whose parent has depth `depth`.
    pub(crate) fn enter(&mut self, depth: usize) -> Result<(), Fault> {
        if depth >= MAX_DEPTH {
            return Err(self.fault(FaultKind::TooDeep));
        }
        self.at += 1;
        Ok(())
    }

    /// Walks an object. `read` gets each key as text and as it is written, and consumes its value.
    pub(crate) fn each_member(
        &mut self,
        depth: usize,
        mut read: impl FnMut(&str, &'a str, &mut Self) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        self.enter(depth)?;
        self.skip_space();
        let mut unescaped = String::new();
        let mut more = !self.accept(b'}');
        while more {
            let start = self.at;
            if self.peek() != Some(b'"') {
                return Err(self.fault(FaultKind::Expected("a key in quotes")));
            }
            let key = self.lossy_string(&mut unescaped)?.unwrap_or(&unescaped);
            let quoted = self.since(start);
            self.skip_space();
            self.expect(b':', "`:`")?;
            self.skip_space();
            read(key, quoted, self)?;
            more = self.more(b'}', "`,` or `}`")?;
        }
        Ok(())
    }

    /// Walks an array; `read` consumes each element.
    pub(crate) fn each_element(
        &mut self,
        depth: usize,
        mut read: impl FnMut(&mut Self) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        self.enter(depth)?;
        self.skip_space();
        let mut more = !self.accept(b']');
        while more {
            read(self)?;
            more = self.more(b']', "`,` or `]`")?;
        }
        Ok(())
    }

    #[inline(always)]
    fn skip_string(&mut self) -> Result<(), Fault> {
        self.plain_string()
            .map_or_else(|| self.skip_any_string(), |_| Ok(()))
    }

    #[inline(never)]
    fn skip_any_string(&mut self) -> Result<(), Fault> {
        // An empty String does not allocate, and grows only for strings with escapes.
        let mut unescaped = String::new();
        self.lossy_string(&mut unescaped).map(drop)
    }

    fn literal(&mut self) -> Result<(), Fault> {
        for word in ["true", "false", "null"] {
            if self.accept_all(word.as_bytes()) {
                return Ok(());
            }
            let rest = self.bytes.get(self.at..).unwrap_or_default();
            if !rest.is_empty() && word.as_bytes().starts_with(rest) {
                return Err(self.fault(FaultKind::Truncated));
            }
        }
        Err(self.fault(FaultKind::Expected("a value")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integer_reads_both_ends_of_64_bits_and_refuses_the_next() {
        let read = |text: &str| JsonCursor::new(text.as_bytes()).unwrap().integer("int64");
        assert_eq!(read("-9223372036854775808"), Ok(i64::MIN));
        assert_eq!(read("9223372036854775807"), Ok(i64::MAX));
        assert_eq!(read("-0"), Ok(0));
        for text in [
            "9223372036854775808",
            "18446744073709551617",
            "-9223372036854775809",
            "100000000000000000000000",
        ] {
            let fault = read(text).unwrap_err();
            assert_eq!(fault.kind, FaultKind::OutOfRange("int64"), "{text}");
        }
        for text in ["1.0", "1e3", "\"5\"", "true", "[]"] {
            assert_eq!(
                read(text).unwrap_err().kind,
                FaultKind::NotA("int64"),
                "{text}"
            );
        }
        for text in ["-", "", "1.", "tru"] {
            assert_eq!(read(text).unwrap_err().kind, FaultKind::Truncated, "{text}");
        }
    }

    #[test]
    fn surrogates_must_come_in_pairs() {
        let read = |text: &str| {
            let mut out = String::new();
            let plain = JsonCursor::new(text.as_bytes()).unwrap().string(&mut out);
            plain.map(|plain| plain.map_or(out, str::to_owned))
        };
        assert_eq!(read(r#""\ud83d\ude00""#).unwrap(), "\u{1F600}");
        assert_eq!(read(r#""a\u0000\/\"b""#).unwrap(), "a\0/\"b");
        for text in [
            r#""\ud83d""#,
            r#""\ud83dx""#,
            r#""\ude00""#,
            r#""\ud83d\ud83d""#,
            r#""\u12""#,
        ] {
            assert!(read(text).is_err(), "{text}");
        }
    }

    #[test]
    fn leading_zeros_are_refused() {
        for text in ["01", "-01", "00"] {
            let mut cursor = JsonCursor::new(text.as_bytes()).unwrap();
            assert!(cursor.integer("int64").is_err(), "{text}");
        }
    }
}
