//! Decides whether a JSON Schema accepts the documents of another.
//!
//! A writer is assumed to write only the properties that it declares, so an optional property may be added to any
//! object. Annotations, such as `format`, are ignored, and so are the keywords beside a `$ref`, as in draft 7.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use broker_avro::MAX_DEPTH;
use broker_avro::budget::Budget;
use serde_json::Value;

use super::{JsonSchema, Subschema, type_of};

/// The bounds that a reader may raise, and those that it may lower.
const UPPER_BOUNDS: [&str; 6] = [
    "maximum",
    "exclusiveMaximum",
    "maxLength",
    "maxItems",
    "maxProperties",
    "maxContains",
];
const LOWER_BOUNDS: [&str; 6] = [
    "minimum",
    "exclusiveMinimum",
    "minLength",
    "minItems",
    "minProperties",
    "minContains",
];
/// The constraints that a reader may only drop.
const OTHER_CONSTRAINTS: [&str; 15] = [
    "$ref",
    "pattern",
    "multipleOf",
    "uniqueItems",
    "not",
    "if",
    "then",
    "else",
    "contains",
    "propertyNames",
    "dependencies",
    "dependentRequired",
    "dependentSchemas",
    "unevaluatedProperties",
    "unevaluatedItems",
];

pub(crate) fn check(
    reader: &JsonSchema,
    writer: &JsonSchema,
    budget: &mut Budget,
) -> Result<(), String> {
    let mut comparison = Comparison {
        open: Vec::new(),
        budget,
    };
    comparison.nested(reader.root(), [writer.root()])
}

/// The subschemas that a written value meets, all at once.
#[derive(Clone, Default)]
struct Written<'a> {
    parts: Vec<Subschema<'a>>,
    /// The number of the parts of which one alternative was chosen.
    decided: usize,
    /// Narrows the values to those of one type.
    only: Option<&'a str>,
}

impl<'a> Written<'a> {
    /// Adds subschemas, and the parts of their `allOf`.
    fn and(mut self, more: impl IntoIterator<Item = Subschema<'a>>) -> Self {
        let mut seen: HashSet<_> = self.parts.iter().map(|part| part.identity()).collect();
        let mut open: Vec<_> = more.into_iter().collect();
        while let Some(part) = open.pop() {
            if seen.insert(part.identity()) {
                open.extend(part.children("allOf"));
                self.parts.push(part);
            }
        }
        self
    }

    /// Returns one case for each alternative of the first part that has undecided ones.
    fn cases(&self) -> Option<impl Iterator<Item = Self>> {
        let mut undecided = self.parts.iter().enumerate().skip(self.decided);
        let (index, part) = undecided.find(|(_, part)| part.alternatives().next().is_some())?;
        Some(part.alternatives().map(move |option| {
            Self {
                decided: index + 1,
                ..self.clone()
            }
            .and([option])
        }))
    }

    /// The possible types; `None` if any is possible.
    fn types(&self) -> Option<Vec<&'a str>> {
        let stated = self.parts.iter().filter_map(|part| part.types());
        stated
            .chain(self.only.map(|only| vec![only]))
            .reduce(|one, other| {
                let common = |own: &[&'a str], wider: &[&str]| -> Vec<_> {
                    own.iter()
                        .copied()
                        .filter(|found| allows(wider, found))
                        .collect()
                };
                [common(&one, &other), common(&other, &one)]
                    .concat()
                    .into_iter()
                    .collect::<BTreeSet<_>>()
                    .into_iter()
                    .collect()
            })
    }

    fn children(&self, keyword: &str) -> Vec<Subschema<'a>> {
        self.parts
            .iter()
            .filter_map(|part| part.child(keyword))
            .collect()
    }
}

fn allows(types: &[&str], wanted: &str) -> bool {
    types.contains(&wanted) || (wanted == "integer" && types.contains(&"number"))
}

/// The steps that one look at a subschema takes.
fn size(schema: Subschema<'_>) -> usize {
    let members = schema
        .value
        .as_object()
        .into_iter()
        .flat_map(|keywords| keywords.values());
    let items = |value: &Value| {
        value
            .as_array()
            .map(Vec::len)
            .or_else(|| Some(value.as_object()?.len()))
    };
    1 + members.filter_map(items).sum::<usize>()
}

fn required(schema: Subschema<'_>) -> impl Iterator<Item = &str> {
    let names = schema.get("required").and_then(Value::as_array);
    names.into_iter().flatten().filter_map(Value::as_str)
}

struct Comparison<'b> {
    /// The reader's and the writer's subschemas that are being compared. A recursive schema meets them again.
    open: Vec<(usize, Vec<usize>, usize)>,
    budget: &'b mut Budget,
}

impl Comparison<'_> {
    fn nested<'a>(
        &mut self,
        read: Subschema<'_>,
        written: impl IntoIterator<Item = Subschema<'a>>,
    ) -> Result<(), String> {
        self.pair(read, &Written::default().and(written))
    }

    fn pair(&mut self, read: Subschema<'_>, written: &Written<'_>) -> Result<(), String> {
        let steps = size(read) * written.parts.len().max(1)
            + written.parts.iter().copied().map(size).sum::<usize>();
        self.budget.spend(steps).map_err(|over| over.to_string())?;
        let identities = written.parts.iter().map(|part| part.identity());
        let pair = (read.identity(), identities.collect(), written.decided);
        if self.open.contains(&pair) || written.types().is_some_and(|types| types.is_empty()) {
            return Ok(());
        }
        if self.open.len() >= MAX_DEPTH {
            return Err(format!(
                "the schemas are nested more than {MAX_DEPTH} deep, which is the limit"
            ));
        }
        self.open.push(pair);
        let outcome = match written.cases() {
            Some(mut cases) => cases.try_for_each(|case| self.pair(read, &case)),
            None => self.case(read, written),
        };
        self.open.pop();
        outcome
    }

    /// Compares a subschema with written values that have no alternatives left.
    fn case(&mut self, read: Subschema<'_>, written: &Written<'_>) -> Result<(), String> {
        let types = written.types();
        if read.alternatives().next().is_some() {
            let each_type: Vec<_> = types.as_ref().map_or(vec![None], |types| {
                types.iter().copied().map(Some).collect()
            });
            for only in each_type {
                let narrowed = Written {
                    only,
                    ..written.clone()
                };
                if !read
                    .alternatives()
                    .any(|option| self.pair(option, &narrowed).is_ok())
                {
                    self.budget.check().map_err(|over| over.to_string())?;
                    return Err(format!(
                        "no alternative takes every {} value",
                        only.unwrap_or("earlier")
                    ));
                }
            }
        }
        read.children("allOf")
            .try_for_each(|part| self.pair(part, written))?;
        values(read, written, types.as_deref())?;
        let has = |wanted| types.as_ref().is_none_or(|types| types.contains(&wanted));
        if has("object") {
            self.named_properties(read, written)?;
            self.other_properties(read, written)?;
        }
        if has("array") {
            self.items(read, written)?;
        }
        Ok(())
    }

    fn named_properties(
        &mut self,
        read: Subschema<'_>,
        written: &Written<'_>,
    ) -> Result<(), String> {
        let before: HashSet<_> = written.parts.iter().copied().flat_map(required).collect();
        let has_default = |name: &str| {
            read.property(name)
                .is_some_and(|found| found.get("default").is_some())
        };
        if let Some(name) = required(read).find(|name| !before.contains(name) && !has_default(name))
        {
            return Err(format!("`{name}` became required, and has no default"));
        }
        let mut properties = BTreeMap::<_, Vec<_>>::new();
        for (name, property) in written.parts.iter().flat_map(|part| part.properties()) {
            properties.entry(name).or_default().push(property);
        }
        // A writer whose other properties have a schema may have written the reader's new ones.
        let mut others = written.children("additionalProperties");
        others.retain(|others| others.types().is_some());
        for (name, _) in read.properties().filter(|_| !others.is_empty()) {
            properties.entry(name).or_insert_with(|| others.clone());
        }
        for (name, property) in properties {
            let outcome = match (read.property(name), read.child("additionalProperties")) {
                (None, Some(others)) if *others.value == false => {
                    Err("the object no longer allows it".to_owned())
                }
                (Some(reader), _) | (None, Some(reader)) => self.nested(reader, property),
                (None, None) => Ok(()),
            };
            outcome.map_err(|why| format!("`{name}`: {why}"))?;
        }
        Ok(())
    }

    fn other_properties(
        &mut self,
        read: Subschema<'_>,
        written: &Written<'_>,
    ) -> Result<(), String> {
        let (others, patterns) = (
            read.child("additionalProperties"),
            read.members("patternProperties"),
        );
        let patterns: BTreeMap<_, _> = patterns.collect();
        for (pattern, before) in written
            .parts
            .iter()
            .flat_map(|part| part.members("patternProperties"))
        {
            if let Some(now) = patterns.get(pattern).copied().or(others) {
                self.nested(now, [before])
                    .map_err(|why| format!("the properties that match `{pattern}`: {why}"))?;
            }
        }
        match (others, written.children("additionalProperties")) {
            (Some(now), before) if !before.is_empty() => self
                .nested(now, before)
                .map_err(|why| format!("additional properties: {why}")),
            _ => Ok(()),
        }
    }

    /// Compares the items at each position that either side describes, and then all later ones.
    fn items(&mut self, read: Subschema<'_>, written: &Written<'_>) -> Result<(), String> {
        let positions = |schema: Subschema<'_>| {
            schema
                .children("prefixItems")
                .chain(schema.children("items"))
                .count()
        };
        let described = written
            .parts
            .iter()
            .copied()
            .map(positions)
            .max()
            .unwrap_or(0)
            .max(positions(read));
        for index in 0..=described {
            if let Some(now) = read.item(index) {
                let before = written.parts.iter().filter_map(|part| part.item(index));
                self.nested(now, before)
                    .map_err(|why| format!("items: {why}"))?;
            }
        }
        Ok(())
    }
}

/// Compares the keywords that hold no subschema. `types` are the writer's.
fn values(
    read: Subschema<'_>,
    written: &Written<'_>,
    types: Option<&[&str]>,
) -> Result<(), String> {
    if let Some(allowed) = read.types()
        && let Some(other) = types
            .unwrap_or(&["any"])
            .iter()
            .find(|one| !allows(&allowed, one))
    {
        return Err(format!(
            "the type changes from {other} to [{}]",
            allowed.join(", ")
        ));
    }
    if let Some(allowed) = read.constants() {
        let allowed: HashSet<_> = allowed.iter().map(canonical).collect();
        let lists = written.parts.iter().filter_map(|part| part.constants());
        let before = lists.min_by_key(|list| list.len());
        let before = before
            .or_else(|| (types == Some(&["null"])).then_some(&[Value::Null]))
            .ok_or("`enum` is new")?;
        let is_possible = |value: &&Value| types.is_none_or(|types| allows(types, type_of(value)));
        if let Some(gone) = before
            .iter()
            .filter(is_possible)
            .find(|value| !allowed.contains(&canonical(value)))
        {
            return Err(format!("the value {gone} is no longer allowed"));
        }
    }
    if types == Some(&["null"]) {
        return Ok(());
    }
    for keyword in UPPER_BOUNDS
        .into_iter()
        .chain(LOWER_BOUNDS)
        .chain(OTHER_CONSTRAINTS)
    {
        let mut before = written.parts.iter().filter_map(|part| part.get(keyword));
        if let Some(now) = read.get(keyword).filter(|now| !has_no_effect(keyword, now))
            && !before.any(|before| before == now || is_wider(keyword, now, before) == Some(true))
        {
            return Err(format!("`{keyword}` is new or stricter"));
        }
    }
    Ok(())
}

/// Returns a text that is the same for `1` and `1.0`.
fn canonical(value: &Value) -> String {
    let text = value.to_string();
    text.strip_suffix(".0").map(str::to_owned).unwrap_or(text)
}

fn has_no_effect(keyword: &str, value: &Value) -> bool {
    match keyword {
        "uniqueItems" => *value == false,
        "minLength" | "minItems" | "minProperties" => *value == 0,
        _ => false,
    }
}

fn is_wider(keyword: &str, now: &Value, before: &Value) -> Option<bool> {
    let exact = |value: &Value| value.as_number()?.as_i128();
    let order = match exact(now).zip(exact(before)) {
        Some((now, before)) => now.cmp(&before),
        None => now.as_f64()?.partial_cmp(&before.as_f64()?)?,
    };
    Some(match keyword {
        "multipleOf" => {
            let times = before.as_f64()? / now.as_f64()?;
            times >= 1.0 && (times - times.round()).abs() < 1e-9
        }
        _ if UPPER_BOUNDS.contains(&keyword) => order.is_ge(),
        _ => order.is_le(),
    })
}
