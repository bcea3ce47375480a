//! Tells the planner which text holds times, dates or numbers.
//!
//! ```text
//! expression ─► its names ─► aliases ─► fields ─► samples
//! ```
//! A field is sampled only after the planner has asked for it, and the statement is then planned again. Names have no scope
//! here, so one that is used for different things has several kinds.

mod sample;

use std::collections::{BTreeMap, BTreeSet};

use broker_common::sync::Mutex;
use datafusion::logical_expr::{Cast, Expr, TryCast};

pub(crate) use self::sample::TextKind;
use crate::expressions::text_of;
use crate::statement::is_among;
use crate::table::Table;

/// The functions that return values of their first argument, of any argument, and of the field that their last one names.
const PASS_FIRST: &str = "min max any_value first_value last_value nth_value lag lead nullif array_agg array_element json_text json_ordered \
json_elements json_union_to_text try_with_time_key checked_with_time_key without_time_key";
const PASS_ANY: &str = "coalesce nvl greatest least";
const PASS_FIELD: &str = "get_field json_member json_get json_get_str json_as_text";

/// The origin of some values.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    Name(String),
    Kind(TextKind),
    FromUnixtime,
    /// A field of JSON in which the sample has found a number without quotes.
    JsonNumbers,
}

#[derive(Debug, Default)]
pub(crate) struct TextKinds(Mutex<Knowledge>);

#[derive(Debug, Default)]
struct Knowledge {
    /// The expressions and the sampled fields that have each name.
    origins: BTreeMap<String, BTreeSet<Origin>>,
    /// The columns in which fields with each name are looked up.
    containers: BTreeMap<String, BTreeSet<String>>,
    /// The names that the planner has asked for, and whether they are sampled.
    asked: BTreeMap<String, bool>,
    /// True if an earlier answer may no longer hold.
    has_changed: bool,
}

/// The kinds that the values of an expression have.
#[derive(Debug, Default)]
pub(crate) struct KindSet(BTreeSet<TextKind>);

impl KindSet {
    pub(crate) fn has(&self, kind: TextKind) -> bool {
        self.0.contains(&kind)
    }

    pub(crate) fn has_clock(&self) -> bool {
        self.has(TextKind::LocalTime) || self.has(TextKind::Instant)
    }

    pub(crate) fn has_times(&self) -> bool {
        self.has_clock() || self.has(TextKind::Date)
    }

    pub(crate) fn may_have_times(&self) -> bool {
        self.has_times() || self.has(TextKind::Unknown)
    }

    /// Returns the kind that holds all values, if they are all times or dates.
    pub(crate) fn common_time(&self) -> Option<TextKind> {
        self.0
            .last()
            .copied()
            .filter(|_| self.0.iter().all(|kind| kind.is_time()))
    }
}

impl Knowledge {
    fn origins_of(&mut self, value: &Expr) -> Vec<Origin> {
        let (name, arguments) = match value {
            Expr::Column(column) | Expr::OuterReferenceColumn(_, column) => {
                // The column of a path is called `table.column[field]`.
                let field = column
                    .name
                    .strip_suffix(']')
                    .and_then(|path| path.rsplit('[').next());
                return vec![Origin::Name(field.unwrap_or(&column.name).to_owned())];
            }
            Expr::Literal(..) => {
                return Vec::from_iter(text_of(value).map(|text| Origin::Kind(TextKind::of(text))));
            }
            Expr::Alias(alias) => return self.origins_of(&alias.expr),
            Expr::Unnest(list) => return self.origins_of(&list.expr),
            Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field })
                if field.data_type().is_string() =>
            {
                return self.origins_of(expr);
            }
            Expr::ScalarSubquery(query) => {
                return query
                    .subquery
                    .schema()
                    .columns()
                    .into_iter()
                    .flat_map(|column| self.origins_of(&column.into()))
                    .collect();
            }
            Expr::Case(case) => {
                return case
                    .when_then_expr
                    .iter()
                    .map(|(_, result)| result)
                    .chain(&case.else_expr)
                    .flat_map(|result| self.origins_of(result))
                    .collect();
            }
            Expr::ScalarFunction(call) => (call.name(), &call.args[..]),
            Expr::AggregateFunction(call) => (call.func.name(), &call.params.args[..]),
            Expr::WindowFunction(call) => (call.fun.name(), &call.params.args[..]),
            _ => ("", &[][..]),
        };
        match arguments {
            [Expr::ScalarFunction(inner)]
                if (name, inner.name()) == ("to_local_time", "to_timestamp_seconds") =>
            {
                vec![Origin::FromUnixtime]
            }
            [first, _, default] if is_among("lag lead", name) => {
                [self.origins_of(first), self.origins_of(default)].concat()
            }
            [first, ..] if is_among(PASS_FIRST, name) => self.origins_of(first),
            all if is_among(PASS_ANY, name) => all
                .iter()
                .flat_map(|argument| self.origins_of(argument))
                .collect(),
            [.., key]
                if is_among(PASS_FIELD, name)
                    && let Some(field) = text_of(if let Expr::Cast(cast) = key {
                        &cast.expr
                    } else {
                        key
                    }) =>
            {
                self.containers.entry(field.to_owned()).or_default().extend(
                    value
                        .column_refs()
                        .into_iter()
                        .map(|column| column.name.clone()),
                );
                vec![Origin::Name(field.to_owned())]
            }
            _ => vec![Origin::Kind(TextKind::Unknown)],
        }
    }

    /// Returns the origins of a value, and theirs in turn.
    fn trace(&mut self, value: &Expr) -> BTreeSet<Origin> {
        let (mut found, mut open) = (BTreeSet::new(), self.origins_of(value));
        while let Some(origin) = open.pop() {
            if found.insert(origin.clone())
                && let Origin::Name(name) = origin
            {
                open.extend(self.origins.get(&name).into_iter().flatten().cloned());
            }
        }
        found
    }

    fn add(&mut self, name: &str, origin: Origin) {
        let is_new = self
            .origins
            .entry(name.to_owned())
            .or_default()
            .insert(origin);
        self.has_changed |= is_new && self.asked.contains_key(name);
    }
}

impl TextKinds {
    pub(crate) fn define_alias(&self, name: &str, value: &Expr, is_text: bool) {
        let mut known = self.0.lock();
        for origin in known.origins_of(value) {
            if is_text || !matches!(origin, Origin::Kind(_)) {
                known.add(name, origin);
            }
        }
    }

    pub(crate) fn of<'a>(&self, values: impl IntoIterator<Item = &'a Expr>) -> KindSet {
        let (mut known, mut kinds) = (self.0.lock(), BTreeSet::new());
        for value in values {
            let mut own = Vec::new();
            for origin in known.trace(value) {
                match origin {
                    Origin::Name(name) => _ = known.asked.entry(name).or_insert(false),
                    Origin::Kind(kind) => own.push(kind),
                    Origin::FromUnixtime | Origin::JsonNumbers => {}
                }
            }
            kinds.extend(if own.is_empty() {
                vec![TextKind::Unknown]
            } else {
                own
            });
        }
        KindSet(kinds)
    }

    /// Returns true for a result of `from_unixtime`, which is an instant although it is shown without its zone.
    pub(crate) fn is_from_unixtime(&self, value: &Expr) -> bool {
        self.0.lock().trace(value).contains(&Origin::FromUnixtime)
    }

    /// Returns true if some sampled values are numbers, and most are no times.
    pub(crate) fn has_json_numbers(&self, value: &Expr) -> bool {
        !self.of([value]).has_times() && self.0.lock().trace(value).contains(&Origin::JsonNumbers)
    }

    /// Samples the fields that were asked for. Returns true if the statement must be planned again.
    pub(crate) async fn learn(&self, tables: &[Table]) -> bool {
        let (mut fields, mut containers) = (BTreeSet::new(), BTreeSet::new());
        {
            let known = &mut *self.0.lock();
            for (name, is_sampled) in &mut known.asked {
                if !std::mem::replace(is_sampled, true) {
                    fields.insert(name.clone());
                    containers.extend(known.containers.get(name).into_iter().flatten().cloned());
                }
            }
        }
        for table in tables {
            for (name, origin) in sample::kinds_in(table, &fields, &containers).await {
                self.0.lock().add(&name, origin);
            }
        }
        std::mem::take(&mut self.0.lock().has_changed)
    }
}
