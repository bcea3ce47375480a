//! Decides whether a JSON Schema accepts the documents of another.
//!
//! A writer is assumed to write only the properties that it declares, so an optional property may be added to any
//! object. A keyword without a rule here must be equal in both schemas.

use std::collections::HashSet;

use broker_avro::MAX_DEPTH;
use broker_avro::budget::Budget;
use serde_json::Value;

use super::{JsonSchema, Subschema};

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
const OTHER_CONSTRAINTS: [&str; 16] = [
    "$ref",
    "pattern",
    "multipleOf",
    "uniqueItems",
    "not",
    "if",
    "then",
    "else",
    "contains",
    "patternProperties",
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
    Comparison {
        open: Vec::new(),
        budget,
    }
    .pair(reader.root(), writer.root(), None)
}

struct Comparison<'b> {
    /// The pairs that are being compared. A recursive schema meets them again.
    open: Vec<(usize, usize)>,
    budget: &'b mut Budget,
}

impl Comparison<'_> {
    /// With `only`, the comparison concerns the writer's values of that type.
    fn pair(
        &mut self,
        read: Subschema<'_>,
        written: Subschema<'_>,
        only: Option<&str>,
    ) -> Result<(), String> {
        let size = |schema: Subschema<'_>| {
            schema.properties().count() + schema.constants().map_or(0, <[_]>::len)
        };
        self.budget
            .spend(1 + size(read) + size(written))
            .map_err(|over| over.to_string())?;
        let pair = (read.identity(), written.identity());
        if self.open.contains(&pair) {
            return Ok(());
        }
        if self.open.len() >= MAX_DEPTH {
            return Err(format!(
                "the schemas are nested more than {MAX_DEPTH} deep, which is the limit"
            ));
        }
        self.open.push(pair);
        let outcome = self.combined(read, written, only);
        self.open.pop();
        outcome
    }

    /// Takes `oneOf`, `anyOf` and `allOf` apart.
    fn combined(
        &mut self,
        read: Subschema<'_>,
        written: Subschema<'_>,
        only: Option<&str>,
    ) -> Result<(), String> {
        let types = only.map(|only| vec![only]).or_else(|| written.types());
        let is_choice = written.alternatives().next().is_some();
        if is_choice && written.get("type").is_none() && written.get("properties").is_none() {
            return written
                .alternatives()
                .try_for_each(|option| self.pair(read, option, only));
        }
        if read.alternatives().next().is_some() {
            let cases: Vec<_> = match &types {
                _ if is_choice => written
                    .alternatives()
                    .map(|option| (option, only))
                    .collect(),
                Some(types) => types.iter().map(|one| (written, Some(*one))).collect(),
                None => vec![(written, None)],
            };
            for (case, only) in cases {
                if !read
                    .alternatives()
                    .any(|option| self.pair(option, case, only).is_ok())
                {
                    return Err(format!(
                        "no alternative takes every {} value",
                        only.unwrap_or("earlier")
                    ));
                }
            }
        }
        for part in read.children("allOf") {
            if !written
                .children("allOf")
                .any(|own| self.pair(part, own, only).is_ok())
            {
                self.pair(part, written, only)?;
            }
        }
        values(read, written, types.as_deref())?;
        let has = |wanted| types.as_ref().is_none_or(|types| types.contains(&wanted));
        if has("object") {
            self.properties(read, written)?;
        }
        if has("array") {
            self.items(read, written)?;
        }
        Ok(())
    }

    fn properties(&mut self, read: Subschema<'_>, written: Subschema<'_>) -> Result<(), String> {
        let required = |schema: Subschema<'_>| -> HashSet<String> {
            let names = schema
                .get("required")
                .and_then(Value::as_array)
                .into_iter()
                .flatten();
            names.filter_map(Value::as_str).map(str::to_owned).collect()
        };
        let has_default = |name: &str| {
            read.property(name)
                .is_some_and(|found| found.get("default").is_some())
        };
        let (now, before) = (required(read), required(written));
        if let Some(name) = now
            .difference(&before)
            .filter(|name| !has_default(name))
            .min()
        {
            return Err(format!("`{name}` became required, and has no default"));
        }
        let others = read.child("additionalProperties");
        for (name, property) in written.properties() {
            let outcome = match (read.property(name), others) {
                (None, Some(others)) if *others.value == false => {
                    Err("the object no longer allows it".to_owned())
                }
                (Some(reader), _) | (None, Some(reader)) => self.pair(reader, property, None),
                (None, None) => Ok(()),
            };
            outcome.map_err(|why| format!("`{name}`: {why}"))?;
        }
        match others.zip(written.child("additionalProperties")) {
            Some((read, written)) => self
                .pair(read, written, None)
                .map_err(|why| format!("additional properties: {why}")),
            None => Ok(()),
        }
    }

    fn items(&mut self, read: Subschema<'_>, written: Subschema<'_>) -> Result<(), String> {
        for keyword in ["items", "additionalItems"] {
            match (read.child(keyword), written.child(keyword)) {
                (Some(read), Some(written)) => self
                    .pair(read, written, None)
                    .map_err(|why| format!("{keyword}: {why}"))?,
                (Some(read), None) if read.types().is_some() => {
                    return Err(format!("`{keyword}` is new"));
                }
                _ => {}
            }
        }
        for keyword in ["items", "prefixItems"] {
            let mut before = written.children(keyword);
            for (index, read) in read.children(keyword).enumerate() {
                if let Some(written) = before.next().or_else(|| written.child("items")) {
                    self.pair(read, written, None)
                        .map_err(|why| format!("item {index}: {why}"))?;
                }
            }
        }
        Ok(())
    }
}

/// Compares the keywords that hold no subschema. `types` are the writer's.
fn values(
    read: Subschema<'_>,
    written: Subschema<'_>,
    types: Option<&[&str]>,
) -> Result<(), String> {
    if types.is_some_and(<[_]>::is_empty) {
        return Ok(());
    }
    if let Some(allowed) = read.types() {
        let is_allowed = |one: &&&str| {
            allowed.contains(one) || (**one == "integer" && allowed.contains(&"number"))
        };
        if let Some(other) = types
            .unwrap_or(&["any"])
            .iter()
            .find(|one| !is_allowed(one))
        {
            return Err(format!(
                "the type changes from {other} to [{}]",
                allowed.join(", ")
            ));
        }
    }
    if types == Some(&["null"]) {
        return Ok(());
    }
    if let Some(allowed) = read.constants() {
        let allowed: HashSet<_> = allowed.iter().collect();
        let before = written.constants().ok_or("`enum` is new")?;
        if let Some(gone) = before.iter().find(|value| !allowed.contains(value)) {
            return Err(format!("the value {gone} is no longer allowed"));
        }
    }
    for keyword in UPPER_BOUNDS
        .into_iter()
        .chain(LOWER_BOUNDS)
        .chain(OTHER_CONSTRAINTS)
    {
        let (Some(now), before) = (read.get(keyword), written.get(keyword)) else {
            continue;
        };
        let is_wider = now
            .as_f64()
            .zip(before.and_then(Value::as_f64))
            .is_some_and(|(now, before)| match keyword {
                "multipleOf" => before % now == 0.0,
                _ if UPPER_BOUNDS.contains(&keyword) => now >= before,
                _ => now <= before,
            });
        if !is_wider && before != Some(now) {
            return Err(format!("`{keyword}` is new or stricter"));
        }
    }
    Ok(())
}
