//! Decides whether a JSON Schema accepts the documents of another.
//!
//! A writer is assumed to write only the properties that it declares, so an optional property may be added to any
//! object. Annotations, such as `format`, are ignored, and so are the keywords beside a `$ref`, as in draft 7.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use broker_avro::MAX_DEPTH;
use broker_avro::budget::Budget;
use serde_json::Value;

use super::{JsonSchema, Subschema, type_of};

/// The limit on the comparisons inside each other. Each level of a schema takes up to four.
const MAX_OPEN_PAIRS: usize = 4 * MAX_DEPTH;

/// The constraints that a reader may drop or loosen, by the type that they concern.
const CONSTRAINTS: [(Option<&str>, &[&str]); 5] = [
    (
        Some("number"),
        &[
            "maximum",
            "exclusiveMaximum",
            "minimum",
            "exclusiveMinimum",
            "multipleOf",
        ],
    ),
    (Some("string"), &["maxLength", "minLength", "pattern"]),
    (
        Some("array"),
        &[
            "maxItems",
            "minItems",
            "maxContains",
            "minContains",
            "contains",
            "uniqueItems",
            "unevaluatedItems",
        ],
    ),
    (
        Some("object"),
        &[
            "maxProperties",
            "minProperties",
            "dependencies",
            "dependentRequired",
            "dependentSchemas",
            "unevaluatedProperties",
        ],
    ),
    (None, &["$ref", "not", "if", "then", "else"]),
];

/// The keywords of a subschema that constrains only through its alternatives.
const CHOICE_KEYWORDS: [&str; 6] = [
    "oneOf",
    "anyOf",
    "discriminator",
    "title",
    "description",
    "default",
];

pub(crate) fn check(
    reader: &JsonSchema,
    writer: &JsonSchema,
    budget: &mut Budget,
) -> Result<(), String> {
    let mut comparison = Comparison {
        verdicts: HashMap::new(),
        assumed: Vec::new(),
        depth: 0,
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
    /// Keeps only the values of one type.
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
        let mut rest = Self {
            decided: index + 1,
            ..self.clone()
        };
        // Without that part, cases that are the same get one verdict.
        if part
            .value
            .as_object()?
            .keys()
            .all(|keyword| CHOICE_KEYWORDS.contains(&keyword.as_str()))
        {
            rest.parts.remove(index);
            rest.decided = index;
        }
        Some(
            part.alternatives()
                .map(move |option| rest.clone().and([option])),
        )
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

/// The identities of the reader's and the writer's subschemas, and the rest of a [`Written`].
type PairKey = (usize, Vec<usize>, usize, Option<String>);

struct Comparison<'b> {
    /// A pair counts as compatible while it is being compared, because a recursive schema meets it again.
    verdicts: HashMap<PairKey, Result<(), String>>,
    /// The compatible pairs in their order. If one fails after all, the later ones may rest on it.
    assumed: Vec<PairKey>,
    depth: usize,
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
        let key = (
            read.identity(),
            identities.collect(),
            written.decided,
            written.only.map(str::to_owned),
        );
        if let Some(verdict) = self.verdicts.get(&key) {
            return verdict.clone();
        }
        self.depth += 1;
        self.check_limits()?;
        let earlier = self.assumed.len();
        self.verdicts.insert(key.clone(), Ok(()));
        self.assumed.push(key.clone());
        let verdict = match written.cases() {
            _ if written.types().is_some_and(|types| types.is_empty()) => Ok(()),
            Some(mut cases) => cases.try_for_each(|case| self.pair(read, &case)),
            None => self.case(read, written),
        };
        self.check_limits()?;
        self.depth -= 1;
        if verdict.is_err() {
            for later in self.assumed.drain(earlier..) {
                self.verdicts.remove(&later);
            }
            self.verdicts.insert(key, verdict.clone());
        }
        verdict
    }

    /// Once a limit is exceeded, every comparison fails with it.
    fn check_limits(&self) -> Result<(), String> {
        match self.depth > MAX_OPEN_PAIRS {
            true => Err(format!(
                "the schemas are nested more than {MAX_DEPTH} deep, which is the limit"
            )),
            false => self.budget.check().map_err(|over| over.to_string()),
        }
    }

    /// Compares a subschema with written values that have no alternatives left.
    fn case(&mut self, read: Subschema<'_>, written: &Written<'_>) -> Result<(), String> {
        let types = written.types();
        if read.alternatives().next().is_some() {
            let each_type: Vec<_> = types.as_ref().map_or_else(
                || vec![None],
                |types| types.iter().copied().map(Some).collect(),
            );
            for only in each_type {
                let narrowed = Written {
                    only,
                    ..written.clone()
                };
                if !read
                    .alternatives()
                    .any(|option| self.pair(option, &narrowed).is_ok())
                {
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
        others.retain(|others| *others.value != true && *others.value != serde_json::json!({}));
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
        if let Some(now) = read.child("propertyNames") {
            let names = Written {
                only: Some("string"),
                ..Written::default()
            }
            .and(written.children("propertyNames"));
            self.pair(now, &names)
                .map_err(|why| format!("the names of properties: {why}"))?;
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
        let limits = written
            .parts
            .iter()
            .filter_map(|part| usize::try_from(part.get("maxItems")?.as_u64()?).ok());
        for index in 0..limits.fold(described + 1, usize::min) {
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
    let is_possible = |concerned: &str| {
        types.is_none_or(|types| types.iter().any(|found| allows(&[concerned], found)))
    };
    let relevant = CONSTRAINTS
        .iter()
        .filter(|(concerned, _)| concerned.is_none_or(is_possible));
    for keyword in relevant.flat_map(|(_, keywords)| *keywords) {
        let is_implied = |now| {
            written
                .parts
                .iter()
                .any(|part| implies(*part, keyword, now) == Some(true))
        };
        if read
            .get(keyword)
            .is_some_and(|now| !has_no_effect(keyword, now) && !is_implied(now))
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
        "uniqueItems" | "exclusiveMinimum" | "exclusiveMaximum" => *value == false,
        "minLength" | "minItems" | "minProperties" => *value == 0,
        _ => false,
    }
}

/// Returns true if the writer's subschema guarantees what the reader's keyword demands.
fn implies(written: Subschema<'_>, keyword: &str, now: &Value) -> Option<bool> {
    let order = |keyword| {
        let (before, exact) = (written.get(keyword)?, |value: &Value| {
            value.as_number()?.as_i128()
        });
        let whole = exact(now)
            .zip(exact(before))
            .map(|(now, before)| now.cmp(&before));
        whole.or_else(|| now.as_f64()?.partial_cmp(&before.as_f64()?))
    };
    let holds = |keyword, test: fn(Ordering) -> bool| order(keyword).is_some_and(test);
    Some(match keyword {
        _ if written.get(keyword) == Some(now) => true,
        "multipleOf" => {
            let times = written.get(keyword)?.as_f64()? / now.as_f64()?;
            times >= 1.0 && (times - times.round()).abs() < 1e-9
        }
        "maximum" => {
            holds("maximum", Ordering::is_ge) || holds("exclusiveMaximum", Ordering::is_ge)
        }
        "minimum" => {
            holds("minimum", Ordering::is_le) || holds("exclusiveMinimum", Ordering::is_le)
        }
        "exclusiveMaximum" => holds("maximum", Ordering::is_gt) || holds(keyword, Ordering::is_ge),
        "exclusiveMinimum" => holds("minimum", Ordering::is_lt) || holds(keyword, Ordering::is_le),
        _ if keyword.starts_with("max") => holds(keyword, Ordering::is_ge),
        _ => holds(keyword, Ordering::is_le),
    })
}
