//! Tells the format that a record seems to have, for detection and for the reasons of bad records.

use broker_avro::framing::WireFormat;

use super::lines::LogFormat;
use super::{LineSyntax, ValueFormat};

/// A version, a codec and the id of a schema.
const GLUE_HEADER_BYTES: usize = 18;
const OF_GLUE: &str = "; this looks like the framing of AWS Glue's registry, which is not supported, but the format \"raw\" archives it";

/// The format that some bytes look like.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Appearance {
    /// A schema's id in Confluent's framing, and more.
    Framed,
    /// A JSON object.
    Json,
    /// A line of a known log.
    Log(LogFormat),
    /// Other text.
    Text,
    /// Other bytes.
    Binary,
}

impl Appearance {
    /// Judges one value.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        let is_control = |c: char| c.is_control() && !c.is_whitespace() && c != '\x1b';
        match (bytes, str::from_utf8(bytes)) {
            ([0, 0, _, _, _, _, ..], _) => Self::Framed,
            (_, Ok(text)) if text.trim_start().starts_with('{') => Self::Json,
            (_, Ok(text)) if !text.contains(is_control) => {
                LogFormat::matching(text).map_or(Self::Text, Self::Log)
            }
            _ => Self::Binary,
        }
    }
}

/// Names the format of a value that `format` has refused, and its setting, if that is clearly another one.
#[cold]
pub(super) fn advice(format: &ValueFormat, bytes: &[u8]) -> Option<String> {
    if matches!(bytes, [3, 0 | 5, ..]) && bytes.len() > GLUE_HEADER_BYTES {
        return Some(OF_GLUE.to_owned());
    }
    let format = format.without_envelope();
    let is_framed = format.framing().is_some_and(WireFormat::uses_registry);
    let is_textual = matches!(
        format,
        ValueFormat::Json | ValueFormat::Lines(_) | ValueFormat::Text
    );
    let (found, setting) = match (Appearance::of(bytes), format) {
        (Appearance::Framed, _) if !is_framed => (
            "a schema registry's framing",
            "`source.registry` or --registry".to_owned(),
        ),
        (Appearance::Json, ValueFormat::Json | ValueFormat::Text) => return None,
        (Appearance::Json, ValueFormat::FramedJson { .. }) => (
            "JSON",
            "no registry, or `records.framing = \"bare\"`".to_owned(),
        ),
        (Appearance::Json, _) => ("JSON", "the format \"json\"".to_owned()),
        (Appearance::Log(found), ValueFormat::Lines(lines))
            if lines.syntax == LineSyntax::Log(found) =>
        {
            return None;
        }
        (Appearance::Log(found), _) => ("a log line", format!("the format \"{}\"", found.name())),
        (Appearance::Text, ValueFormat::Lines(_)) => return None,
        (Appearance::Text, _) if bytes.contains(&b' ') || bytes.contains(&b',') => (
            "a line of text",
            "the format \"text\", \"csv\" or \"regex\"".to_owned(),
        ),
        (Appearance::Binary, _) if is_textual || is_framed => (
            "binary data without a schema id",
            "the format \"protobuf\" or \"avro\" with a schema file, or \"raw\"".to_owned(),
        ),
        _ => return None,
    };
    Some(format!("; if this is {found}, it needs {setting}"))
}
