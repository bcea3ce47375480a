//! Thrift's binary protocol, on values that carry their own types.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::sync::Arc;

const STRICT_VERSION: u32 = 0x8001_0000;
const CALL: u32 = 1;
const EXCEPTION: u32 = 3;

const STOP: u8 = 0;
const BOOL: u8 = 2;
const BYTE: u8 = 3;
const DOUBLE: u8 = 4;
const I16: u8 = 6;
const I32: u8 = 8;
const I64: u8 = 10;
const TEXT: u8 = 11;
const STRUCT: u8 = 12;
const MAP: u8 = 13;
const SET: u8 = 14;
const LIST: u8 = 15;

/// The memory that the values of one response may take.
const MAX_BYTES: usize = 256 << 20;
const MAX_DEPTH: usize = 32;

/// A value. Collections keep the type codes of their elements, because they may be empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Value {
    /// A boolean or a number, as its type code and bytes.
    Fixed(u8, Vec<u8>),
    Text(Vec<u8>),
    Struct(Struct),
    Map([u8; 2], Vec<(Self, Self)>),
    /// A list or a set.
    Sequence([u8; 2], Vec<Self>),
    /// Any value, as its type code and bytes that clones share.
    Encoded(u8, Arc<[u8]>),
}

/// The fields of a struct, by id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Struct(pub(crate) BTreeMap<i16, Value>);

impl Struct {
    pub(crate) fn with(mut self, id: i16, value: impl Into<Value>) -> Self {
        self.0.insert(id, value.into());
        self
    }

    /// Returns the struct with fields that are cheap to clone but cannot be read, and their size in bytes.
    pub(crate) fn encoded(self) -> (Self, usize) {
        let mut size = 0;
        let encode = |(id, value): (i16, Value)| {
            let mut bytes = Vec::new();
            value.write(&mut bytes);
            size += bytes.len();
            (id, Value::Encoded(value.code(), bytes.into()))
        };
        (Self(self.0.into_iter().map(encode).collect()), size)
    }

    /// Returns a text field. Like the other getters, it reads a missing field as empty.
    pub(crate) fn text(&self, id: i16) -> String {
        self.0.get(&id).map(Value::text).unwrap_or_default()
    }

    pub(crate) fn number(&self, id: i16) -> i64 {
        match self.0.get(&id) {
            Some(Value::Fixed(_, bytes)) => bytes
                .iter()
                .fold(0, |sum, byte| sum << 8 | i64::from(*byte)),
            _ => 0,
        }
    }

    pub(crate) fn child(&self, id: i16) -> Self {
        self.0.get(&id).map(Value::fields).unwrap_or_default()
    }

    pub(crate) fn list(&self, id: i16) -> &[Value] {
        match self.0.get(&id) {
            Some(Value::Sequence(_, items)) => items,
            _ => &[],
        }
    }

    pub(crate) fn map(&self, id: i16) -> BTreeMap<String, String> {
        match self.0.get(&id) {
            Some(Value::Map(_, pairs)) => pairs
                .iter()
                .map(|(key, value)| (key.text(), value.text()))
                .collect(),
            _ => BTreeMap::new(),
        }
    }
}

impl Value {
    pub(crate) fn text(&self) -> String {
        let Self::Text(bytes) = self else {
            return String::new();
        };
        String::from_utf8_lossy(bytes).into_owned()
    }

    pub(crate) fn fields(&self) -> Struct {
        let Self::Struct(fields) = self else {
            return Struct::default();
        };
        fields.clone()
    }

    const fn code(&self) -> u8 {
        match self {
            Self::Fixed(code, _) | Self::Encoded(code, _) | Self::Sequence([code, _], _) => *code,
            Self::Text(_) => TEXT,
            Self::Struct(_) => STRUCT,
            Self::Map(..) => MAP,
        }
    }

    fn write(&self, out: &mut Vec<u8>) {
        let length = |length: usize| i32::try_from(length).unwrap_or(i32::MAX).to_be_bytes();
        match self {
            Self::Fixed(_, bytes) => out.extend(bytes),
            Self::Encoded(_, bytes) => out.extend_from_slice(bytes),
            Self::Text(bytes) => out.extend(length(bytes.len()).iter().chain(bytes)),
            Self::Struct(fields) => {
                for (id, value) in &fields.0 {
                    out.push(value.code());
                    out.extend(id.to_be_bytes());
                    value.write(out);
                }
                out.push(STOP);
            }
            Self::Map(codes, pairs) => {
                out.extend(codes.iter().chain(&length(pairs.len())));
                for (key, value) in pairs {
                    key.write(out);
                    value.write(out);
                }
            }
            Self::Sequence([_, element], items) => {
                out.push(*element);
                out.extend(length(items.len()));
                for item in items {
                    item.write(out);
                }
            }
        }
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Self {
        Self::Fixed(BOOL, vec![value.into()])
    }
}

impl From<i16> for Value {
    fn from(value: i16) -> Self {
        Self::Fixed(I16, value.to_be_bytes().into())
    }
}

impl From<i32> for Value {
    fn from(value: i32) -> Self {
        Self::Fixed(I32, value.to_be_bytes().into())
    }
}

impl From<i64> for Value {
    fn from(value: i64) -> Self {
        Self::Fixed(I64, value.to_be_bytes().into())
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.into())
    }
}

impl From<Struct> for Value {
    fn from(fields: Struct) -> Self {
        Self::Struct(fields)
    }
}

impl From<&[String]> for Value {
    fn from(texts: &[String]) -> Self {
        Self::Sequence(
            [LIST, TEXT],
            texts.iter().map(|text| text.as_str().into()).collect(),
        )
    }
}

impl From<Vec<Struct>> for Value {
    fn from(items: Vec<Struct>) -> Self {
        Self::Sequence(
            [LIST, STRUCT],
            items.into_iter().map(Self::Struct).collect(),
        )
    }
}

impl From<BTreeMap<String, String>> for Value {
    fn from(pairs: BTreeMap<String, String>) -> Self {
        let pair =
            |(key, value): (String, String)| (Self::Text(key.into()), Self::Text(value.into()));
        Self::Map([TEXT, TEXT], pairs.into_iter().map(pair).collect())
    }
}

/// Encodes a call. A connection has one call in flight, so the sequence number is constant.
pub(crate) fn request(method: &str, arguments: Struct) -> Vec<u8> {
    let mut out = (STRICT_VERSION | CALL).to_be_bytes().to_vec();
    for part in [method.into(), 0_i32.into(), Value::Struct(arguments)] {
        part.write(&mut out);
    }
    out
}

/// A method's result in field 0, or the position and message of its exception.
pub(crate) type Reply = Result<Struct, (i16, String)>;

/// Reads one reply.
pub(crate) fn reply(input: impl Read) -> io::Result<Reply> {
    let mut reader = ThriftReader {
        input,
        room: MAX_BYTES,
    };
    let head = u32::from_be_bytes(reader.array()?);
    if head & 0xffff_0000 != STRICT_VERSION {
        return Err(invalid("the peer does not speak Thrift's binary protocol"));
    }
    reader.value(TEXT, 0)?;
    reader.value(I32, 0)?;
    let body = reader.fields(0)?;
    if head & 0xff == EXCEPTION {
        return Ok(Err((0, body.text(1))));
    }
    Ok(match body.0.keys().find(|id| **id != 0) {
        Some(id) => Err((*id, body.child(*id).text(1))),
        None => Ok(body),
    })
}

fn invalid(problem: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem)
}

struct ThriftReader<R> {
    input: R,
    /// The bytes of memory that further values may take.
    room: usize,
}

impl<R: Read> ThriftReader<R> {
    fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.input.read_exact(&mut bytes)?;
        Ok(bytes)
    }

    fn length(&mut self) -> io::Result<usize> {
        usize::try_from(i32::from_be_bytes(self.array()?))
            .map_err(|_| invalid("a length is negative"))
    }

    fn reserve(&mut self, bytes: usize) -> io::Result<()> {
        self.room = self
            .room
            .checked_sub(bytes)
            .ok_or_else(|| invalid("the response exceeds 256 MiB"))?;
        Ok(())
    }

    fn bytes(&mut self, length: usize) -> io::Result<Vec<u8>> {
        self.reserve(length)?;
        let mut bytes = vec![0; length];
        self.input.read_exact(&mut bytes)?;
        Ok(bytes)
    }

    fn fields(&mut self, depth: usize) -> io::Result<Struct> {
        let mut fields = Struct::default();
        loop {
            let [code] = self.array()?;
            if code == STOP {
                return Ok(fields);
            }
            fields
                .0
                .insert(i16::from_be_bytes(self.array()?), self.value(code, depth)?);
        }
    }

    fn value(&mut self, code: u8, depth: usize) -> io::Result<Value> {
        self.reserve(2 * size_of::<Value>())?;
        let depth = depth + 1;
        Ok(match code {
            _ if depth > MAX_DEPTH => return Err(invalid("values are nested too deeply")),
            BOOL | BYTE => Value::Fixed(code, self.bytes(1)?),
            I16 => Value::Fixed(code, self.bytes(2)?),
            I32 => Value::Fixed(code, self.bytes(4)?),
            I64 | DOUBLE => Value::Fixed(code, self.bytes(8)?),
            TEXT => Value::Text(self.length().and_then(|length| self.bytes(length))?),
            STRUCT => Value::Struct(self.fields(depth)?),
            MAP => {
                let [key, value] = self.array()?;
                let pairs = (0..self.length()?)
                    .map(|_| Ok((self.value(key, depth)?, self.value(value, depth)?)));
                Value::Map([key, value], pairs.collect::<io::Result<_>>()?)
            }
            SET | LIST => {
                let [element] = self.array()?;
                let items = (0..self.length()?).map(|_| self.value(element, depth));
                Value::Sequence([code, element], items.collect::<io::Result<_>>()?)
            }
            _ => return Err(invalid("a value has an unknown type")),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sample() -> Struct {
        let inner = Struct::default().with(1, "ü").with(2, -1_i16).with(3, true);
        let fields = Struct::default()
            .with(7, vec![inner])
            .with(9, BTreeMap::from([("k".to_owned(), "v".to_owned())]));
        Struct::default().with(
            0,
            fields.with(40, Value::Sequence([SET, DOUBLE], Vec::new())),
        )
    }

    #[test]
    fn a_struct_keeps_every_field_and_an_exception_its_message() {
        assert_eq!(reply(&*request("m", sample())).unwrap(), Ok(sample()));
        let thrown = Struct::default().with(2, Struct::default().with(1, "no such table"));
        assert_eq!(
            reply(&*request("m", thrown)).unwrap(),
            Err((2, "no such table".to_owned()))
        );
    }

    #[test]
    fn a_response_cannot_exhaust_memory_or_stack() {
        let mut head = request("m", Struct::default());
        head.pop();
        let problem = |rest: &[u8]| reply(&*[&head, rest].concat()).unwrap_err().to_string();
        assert!(problem(&[TEXT, 0, 0, 0x7f, 0xff, 0xff, 0xff]).contains("exceeds"));
        assert!(problem(&[STRUCT, 0, 0].repeat(100_000)).contains("nested"));
        assert!(
            reply(&b"HTTP/1.1 400"[..])
                .unwrap_err()
                .to_string()
                .contains("does not speak")
        );
    }

    proptest! {
        #[test]
        fn a_cut_reply_is_an_error(length in 0..request("m", sample()).len()) {
            prop_assert!(reply(&request("m", sample())[..length]).is_err());
        }
    }
}
