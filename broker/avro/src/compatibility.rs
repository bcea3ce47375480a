//! Schema resolution: the rules by which a reader's schema takes the values of a writer's.

use std::collections::{HashMap, HashSet};

use crate::MAX_DEPTH;
use crate::budget::Budget;
use crate::schema::{Field, Kind, Name, Schema, TypeId, short_name};

/// Returns true if the reader's type can take the writer's, ignoring the types inside them. Neither is a union.
#[must_use]
pub fn matches(reader: &Kind, writer: &Kind) -> bool {
    match (reader, writer) {
        (Kind::Long | Kind::Float | Kind::Double, Kind::Int)
        | (Kind::Float | Kind::Double, Kind::Long)
        | (Kind::Double, Kind::Float)
        | (Kind::Bytes, Kind::String)
        | (Kind::String, Kind::Bytes) => true,
        (Kind::Fixed(_, read), Kind::Fixed(_, written)) if read != written => false,
        _ if reader.word() != writer.word() => false,
        _ => reader.name().zip(writer.name()).is_none_or(|(own, other)| {
            own.short() == other.short() || own.aliases.contains(&other.full)
        }),
    }
}

/// Chooses the reader's type for a writer's type that is not a union: the same type if `candidates` has it,
/// otherwise the first that [`matches`].
#[must_use]
pub fn choose(reader: &Schema, candidates: &[TypeId], writer: &Kind) -> Option<TypeId> {
    let kinds = candidates.iter().map(|id| (*id, &reader.get(*id).kind));
    let rank = |kind: &Kind| {
        let is_alias = |name: &Name| name.aliases.iter().any(|a| a == writer.label());
        kind.label() != writer.label() && !kind.name().is_some_and(is_alias)
    };
    let matching = kinds.filter(|(_, kind)| matches(kind, writer));
    matching
        .min_by_key(|(_, kind)| rank(kind))
        .map(|(id, _)| id)
}

/// Finds the position of the writer's field for each field of the reader: by its name, or else by an alias.
#[must_use]
pub fn pair_fields(reader: &[Field], writer: &[Field]) -> Vec<Option<usize>> {
    let positions = writer.iter().enumerate();
    let mut free: HashMap<&String, usize> =
        positions.map(|(at, field)| (&field.name, at)).collect();
    let mut pairs: Vec<_> = reader
        .iter()
        .map(|field| free.remove(&field.name))
        .collect();
    for (pair, field) in pairs.iter_mut().zip(reader) {
        if pair.is_none() {
            *pair = field.aliases.iter().find_map(|alias| free.remove(alias));
        }
    }
    pairs
}

/// Checks that `reader` can read every value of `writer`. Like Java's `SchemaCompatibility`, it ignores logical
/// types.
///
/// # Errors
/// Describes the first obstacle.
pub fn check(reader: &Schema, writer: &Schema) -> Result<(), String> {
    check_within(reader, writer, &mut Budget::default())
}

/// Like [`check`], as a part of some larger work.
///
/// # Errors
/// Describes the first obstacle, or the limit.
pub fn check_within(reader: &Schema, writer: &Schema, budget: &mut Budget) -> Result<(), String> {
    let mut comparison = SchemaComparison {
        reader,
        writer,
        budget,
        verdicts: HashMap::new(),
        unions: HashMap::new(),
    };
    let verdict = comparison.types(reader.root(), writer.root(), 0);
    comparison.spend(0).and(verdict)
}

struct SchemaComparison<'a> {
    reader: &'a Schema,
    writer: &'a Schema,
    budget: &'a mut Budget,
    /// A pair that is still being compared counts as compatible, which ends a recursion.
    verdicts: HashMap<(TypeId, TypeId), Result<(), String>>,
    /// The branches of the reader's unions by their short names and aliases; those without a name are under "".
    unions: HashMap<TypeId, HashMap<&'a str, Vec<TypeId>>>,
}

impl SchemaComparison<'_> {
    fn spend(&mut self, steps: usize) -> Result<(), String> {
        self.budget.spend(steps).map_err(|over| over.to_string())
    }

    fn types(&mut self, read: TypeId, written: TypeId, depth: usize) -> Result<(), String> {
        self.spend(1)?;
        if depth > 2 * MAX_DEPTH {
            return Err(format!(
                "the comparison exceeds the limit for nesting, {}",
                2 * MAX_DEPTH
            ));
        }
        let verdict = self.verdicts.get(&(read, written)).cloned();
        let verdict = verdict.unwrap_or_else(|| {
            self.verdicts.insert((read, written), Ok(()));
            let verdict = self.compare(read, written, depth + 1);
            self.verdicts.insert((read, written), verdict.clone());
            verdict
        });
        self.spend(verdict.as_ref().map_or_else(|why| why.len() / 16, |()| 0))?;
        verdict
    }

    /// Returns the branches of a reader's union that may [match](matches) a writer's type.
    fn candidates(&mut self, union: TypeId, written: &Kind) -> Vec<TypeId> {
        let reader = self.reader;
        let index = self.unions.entry(union).or_insert_with(|| {
            let mut index: HashMap<_, Vec<_>> = HashMap::new();
            for branch in reader.branches(&union) {
                let name = reader.get(*branch).kind.name();
                let aliases = name.iter().flat_map(|name| &name.aliases);
                let aliases = aliases.map(|alias| short_name(alias));
                for key in aliases.chain([name.map_or("", Name::short)]) {
                    index.entry(key).or_default().push(*branch);
                }
            }
            index
        });
        let found = index.get(written.name().map_or("", Name::short));
        found.cloned().unwrap_or_default()
    }

    fn compare(&mut self, read: TypeId, written: TypeId, depth: usize) -> Result<(), String> {
        let (reader, writer) = (self.reader, self.writer);
        let (own, other) = (reader.get(read), writer.get(written));
        let mismatch = || format!("{own} cannot read {other}");
        self.spend(size(&own.kind) + size(&other.kind))?;
        match (&own.kind, &other.kind) {
            (_, Kind::Union(branches)) => branches
                .iter()
                .try_for_each(|branch| self.types(read, *branch, depth)),
            (Kind::Union(branches), kind) => {
                if !self.unions.contains_key(&read) {
                    self.spend(
                        branches
                            .iter()
                            .map(|id| 1 + size(&reader.get(*id).kind))
                            .sum(),
                    )?;
                }
                let (candidates, mut obstacle) = (self.candidates(read, kind), None);
                self.spend(candidates.len() / 16)?;
                for branch in candidates {
                    let own = &reader.get(branch).kind;
                    self.spend(1 + own.name().map_or(0, |name| name.aliases.len()))?;
                    if matches(own, kind) {
                        match self.types(branch, written, depth) {
                            Ok(()) => return Ok(()),
                            Err(why) => obstacle = Some(why),
                        }
                    }
                }
                Err(obstacle.unwrap_or_else(mismatch))
            }
            (own, other) if !matches(own, other) => Err(mismatch()),
            (Kind::Array(own), Kind::Array(other)) | (Kind::Map(own), Kind::Map(other)) => {
                self.types(*own, *other, depth)
            }
            (Kind::Enum(name, own), Kind::Enum(_, other)) if own.default.is_none() => {
                let known: HashSet<_> = own.all.iter().collect();
                match other.all.iter().find(|symbol| !known.contains(symbol)) {
                    Some(symbol) => Err(format!(
                        "enum {} has neither the symbol `{symbol}` nor a default",
                        name.full
                    )),
                    None => Ok(()),
                }
            }
            (Kind::Record(_, own), Kind::Record(_, other)) => self.fields(own, other, depth),
            _ => Ok(()),
        }
    }

    fn fields(&mut self, own: &[Field], other: &[Field], depth: usize) -> Result<(), String> {
        for (field, pair) in own.iter().zip(pair_fields(own, other)) {
            let name = &field.name;
            match pair.and_then(|at| other.get(at)) {
                Some(written) => self
                    .types(field.type_id, written.type_id, depth)
                    .map_err(|why| format!("field `{name}`: {why}"))?,
                None if field.default.is_some() => {}
                None => {
                    return Err(format!(
                        "field `{name}` has no default, and the writer lacks it"
                    ));
                }
            }
        }
        Ok(())
    }
}

/// The steps for looking through the names in a type, but not in the types inside it.
fn size(kind: &Kind) -> usize {
    let parts = match kind {
        Kind::Enum(_, symbols) => symbols.all.len(),
        _ => kind
            .fields()
            .iter()
            .map(|field| 1 + field.aliases.len())
            .sum(),
    };
    (parts + kind.name().map_or(0, |name| name.aliases.len())) / 2
}
