//! The changes to a Protobuf schema that Confluent's registry allows.

use std::collections::{BTreeSet, HashMap, HashSet};

use broker_avro::budget::Budget;

use super::{Cardinality, Field, Kind, Message, MessageId, Schema};

/// Checks that `reader` has every message of `writer`'s file, with fields that read the writer's.
pub(crate) fn check(reader: &Schema, writer: &Schema, budget: &mut Budget) -> Result<(), String> {
    if reader.package() != writer.package() {
        return Err(format!(
            "the package `{}` became `{}`",
            writer.package(),
            reader.package()
        ));
    }
    let declared = reader.declared().into_iter();
    let by_name: HashMap<_, _> = declared
        .map(|(_, id)| (&reader.message(id).name, id))
        .collect();
    let mut open = Vec::new();
    for (_, written) in writer.declared() {
        let message = writer.message(written);
        match by_name.get(&message.name) {
            Some(read) => open.push((*read, written)),
            None if message.is_map_entry => {}
            None => return Err(format!("the message `{}` is missing", message.name)),
        }
    }
    let mut seen = HashSet::new();
    while let Some((read, written)) = open.pop() {
        if seen.insert((read, written)) {
            let pair = MessagePair {
                reader,
                writer,
                read: reader.message(read),
                written: writer.message(written),
            };
            let steps = 1 + pair.read.fields.len() + pair.written.fields.len();
            budget.spend(steps).map_err(|over| over.to_string())?;
            let checked = pair.fields(&mut open).and_then(|()| pair.oneofs());
            checked.map_err(|why| format!("in `{}`, {why}", pair.written.name))?;
        }
    }
    Ok(())
}

struct MessagePair<'a> {
    reader: &'a Schema,
    writer: &'a Schema,
    read: &'a Message,
    written: &'a Message,
}

fn with_number(message: &Message, number: u32) -> Option<&Field> {
    let position = message
        .fields
        .binary_search_by_key(&number, |field| field.number);
    message.fields.get(position.ok()?)
}

impl MessagePair<'_> {
    /// Compares the fields by their numbers, and adds the messages among them to `open`.
    fn fields(&self, open: &mut Vec<(MessageId, MessageId)>) -> Result<(), String> {
        for (own, other, change) in [
            (self.read, self.written, "new"),
            (self.written, self.read, "missing"),
        ] {
            let mut required = own
                .fields
                .iter()
                .filter(|field| field.cardinality == Cardinality::Required);
            if let Some(field) = required.find(|field| with_number(other, field.number).is_none()) {
                return Err(format!("the required field `{}` is {change}", field.name));
            }
        }
        for written in &self.written.fields {
            let Some(read) = with_number(self.read, written.number) else {
                continue;
            };
            if !self.has_same_encoding(read, written) {
                let (from, to) = (spelled(self.writer, written), spelled(self.reader, read));
                return Err(format!(
                    "field {} changes from `{from}` to `{to}`; give the new field another number",
                    read.number
                ));
            }
            open.extend(read.kind.message().zip(written.kind.message()));
        }
        Ok(())
    }

    fn has_same_encoding(&self, read: &Field, written: &Field) -> bool {
        let is = |field: &Field, cardinality| field.cardinality == cardinality;
        let local_name = |schema: &Schema, id| {
            let name = &schema.message(id).name;
            name.rsplit('.').next().map(str::to_owned)
        };
        if is(read, Cardinality::Map) || is(written, Cardinality::Map) {
            return read.cardinality == written.cardinality;
        }
        if is(read, Cardinality::Required) && !is(written, Cardinality::Required) {
            return false;
        }
        match (read.kind, written.kind) {
            (Kind::Message(one), Kind::Message(other)) | (Kind::Group(one), Kind::Group(other)) => {
                local_name(self.reader, one) == local_name(self.writer, other)
            }
            (Kind::String | Kind::Bytes, Kind::String | Kind::Bytes) => true,
            (one, other) => {
                encoding(one) == encoding(other) && read.is_single() == written.is_single()
            }
        }
    }

    /// A `oneof` must keep its members unless it goes as a whole, and must not join fields that could be set together.
    fn oneofs(&self) -> Result<(), String> {
        let mut origins: HashMap<&str, BTreeSet<_>> = HashMap::new();
        let mut remaining: HashSet<_> = self
            .read
            .fields
            .iter()
            .filter_map(|field| field.oneof.as_deref())
            .collect();
        for written in &self.written.fields {
            let read = with_number(self.read, written.number);
            remaining.extend(read.and(written.oneof.as_deref()));
            if let Some(oneof) = read.and_then(|read| read.oneof.as_deref()) {
                let origins = origins.entry(oneof).or_default();
                origins.insert(written.oneof.as_deref().ok_or(written.number));
                if origins.len() > 1 {
                    return Err(format!(
                        "the oneof `{oneof}` joins fields that could be set together"
                    ));
                }
            }
        }
        let mut gone = self
            .written
            .fields
            .iter()
            .filter(|field| with_number(self.read, field.number).is_none());
        match gone.find(|field| {
            field
                .oneof
                .as_deref()
                .is_some_and(|oneof| remaining.contains(oneof))
        }) {
            Some(field) => Err(format!("the member `{}` of a oneof is missing", field.name)),
            None => Ok(()),
        }
    }
}

/// Returns one kind for all numbers that read each other.
const fn encoding(kind: Kind) -> Kind {
    match kind {
        Kind::Int32 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => Kind::Int64,
        Kind::Sint32 => Kind::Sint64,
        Kind::Sfixed32 => Kind::Fixed32,
        Kind::Sfixed64 => Kind::Fixed64,
        other => other,
    }
}

fn spelled(schema: &Schema, field: &Field) -> String {
    let (name, kind) = (&field.name, schema.type_name(field.kind));
    match field.cardinality {
        Cardinality::Map => format!("map {name}"),
        Cardinality::Repeated => format!("repeated {kind} {name}"),
        Cardinality::Required => format!("required {kind} {name}"),
        _ => format!("{kind} {name}"),
    }
}
