//! Marks each operand with the kind of value that its place needs. The syntax has no types, so `crate::planner` decides what a
//! mark does, and mostly it does nothing.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    self, BinaryOperator, CastKind, DataType, Expr, Function, SelectItem, TimezoneInfo,
    UnaryOperator, Value,
};

use super::template::{arguments, fill, is_among, text};

/// A conversion that depends on its operand's type. In the syntax it is an operator, because `DataFusion` lets others plan those.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Conversion {
    /// JSON becomes its text without quotes.
    Text,
    /// JSON becomes a number.
    Number,
    /// JSON becomes a boolean.
    Truth,
    /// JSON becomes a value of the kind of the second operand.
    Like,
    /// JSON becomes text that is compared, and its numbers are counted.
    Ordered,
    /// For `min` and `max`, JSON becomes a number if its field has numbers, and is otherwise `Ordered`.
    Extreme,
    /// Text, JSON and numbers become an instant.
    Time,
    /// An instant or a number becomes the time on its zone's clock. The second operand is true within `try_cast`.
    Local,
    /// `at time zone`, with the zone as the second operand.
    InZone,
    /// A time becomes milliseconds since 1970, and the reverse.
    EpochMs,
    /// Text is taken as JSON.
    Parsed,
    /// JSON and text become a list of JSON values.
    List,
    /// Any value becomes JSON.
    Json,
    /// JSON, a list or a struct becomes the text that the functions `json_…` take.
    Document,
    /// JSON becomes the name of its type.
    JsonType,
    /// Any value becomes the text that `->>` gives.
    Unquoted,
    /// A list, a map or a text becomes its length.
    Length,
    /// A list becomes text, with the second operand as its separator.
    Joined,
    /// `element_at`, with the position or the key as the second operand.
    Element,
    /// An unsigned integer becomes signed, so that it can be negated.
    Signed,
    /// A quotient stays if it is an integer, and is otherwise refused.
    Quotient,
    /// Like `Local`, and text loses its date.
    TimeOfDay,
    /// Like `Local`, before a cast to a date.
    Date,
    /// A number becomes an instant.
    Instant,
    /// `age`, with the earlier time as the second operand.
    Age,
    /// The operands of this expression, which must have one type, count as times if they hold such.
    Alike,
    /// The unary minus, which also takes a difference of times.
    Negated,
    /// A call on numbers also takes times and intervals.
    Statistic,
    /// The value stays, and the second operand is its name in outer queries.
    Alias,
    /// A number from a parameter becomes the second operand, its spelling, if it is compared with text.
    Parameter,
    /// A constant number of places gets the type by which `DataFusion` knows the result's scale in time.
    Places,
    /// A float's -0 becomes 0, because `nullif` tells the two apart.
    PlainZero,
}

const NAMES: [(&str, Conversion); 32] = [
    ("as_extreme", Conversion::Extreme),
    ("as_plain_zero", Conversion::PlainZero),
    ("as_parameter", Conversion::Parameter),
    ("as_places", Conversion::Places),
    ("as_date", Conversion::Date),
    ("as_instant", Conversion::Instant),
    ("age", Conversion::Age),
    ("as_alike", Conversion::Alike),
    ("as_negated", Conversion::Negated),
    ("as_statistic", Conversion::Statistic),
    ("as_alias", Conversion::Alias),
    ("as_quotient", Conversion::Quotient),
    ("as_time_of_day", Conversion::TimeOfDay),
    ("as_text", Conversion::Text),
    ("as_number", Conversion::Number),
    ("as_truth", Conversion::Truth),
    ("as_like", Conversion::Like),
    ("as_ordered", Conversion::Ordered),
    ("as_time", Conversion::Time),
    ("as_local", Conversion::Local),
    ("as_in_zone", Conversion::InZone),
    ("as_epoch_ms", Conversion::EpochMs),
    ("as_parsed", Conversion::Parsed),
    ("as_list", Conversion::List),
    ("as_json", Conversion::Json),
    ("as_document", Conversion::Document),
    ("as_json_type", Conversion::JsonType),
    ("as_unquoted", Conversion::Unquoted),
    ("as_length", Conversion::Length),
    ("as_joined", Conversion::Joined),
    ("element_at", Conversion::Element),
    ("as_signed", Conversion::Signed),
];

/// The functions that pass JSON on as it is.
const OF_ANY_VALUE: &str = "count any_value first_value last_value nth_value lag lead array_agg approx_distinct grouping arrow_typeof struct named_struct";
const OF_NUMBERS: &str = "sum avg mean median stddev stddev_pop stddev_samp var var_pop var_samp corr covar_pop covar_samp percentile_cont quantile_cont \
                          approx_median approx_percentile_cont abs ceil floor round trunc sqrt exp ln log log2 log10 pow power signum";
/// The functions that may have an unsigned result.
const UNSIGNED: &str = "approx_distinct array_indexof array_length array_ndims array_position cardinality dense_rank json_len json_length \
                        list_indexof list_length list_ndims list_position ntile rank regr_count row_number";

impl Conversion {
    pub(crate) fn named(name: &str) -> Option<Self> {
        NAMES
            .iter()
            .find(|(own, _)| *own == name)
            .map(|(_, conversion)| *conversion)
    }

    /// Returns true if it leaves an operand of the usual type as it is.
    pub(crate) const fn is_optional(self) -> bool {
        matches!(
            self,
            Self::Text
                | Self::Number
                | Self::Truth
                | Self::Like
                | Self::Ordered
                | Self::Extreme
                | Self::Time
                | Self::Local
                | Self::Date
                | Self::Instant
                | Self::TimeOfDay
                | Self::List
                | Self::Document
                | Self::Joined
        )
    }

    fn mark_with(self, operand: &mut Expr, second: Expr) {
        let name = NAMES
            .iter()
            .find(|(_, own)| *own == self)
            .map(|(name, _)| *name);
        let left = Box::new(std::mem::replace(operand, Expr::value(Value::Null)));
        *operand = Expr::BinaryOp {
            left,
            op: BinaryOperator::Custom(name.unwrap_or_default().to_owned()),
            right: Box::new(second),
        };
    }

    fn mark(self, operand: &mut Expr) {
        if self != Self::Text || !matches!(operand, Expr::Value(_)) {
            self.mark_with(operand, Expr::value(Value::Null));
        }
    }
}

pub(super) fn insert(syntax: &mut ast::Statement) {
    let _never_breaks = ast::VisitMut::visit(syntax, &mut Marker);
}

struct Marker;

impl ast::VisitorMut for Marker {
    type Break = ();

    fn post_visit_expr(&mut self, expression: &mut Expr) -> ControlFlow<()> {
        mark_operands(expression);
        ControlFlow::Continue(())
    }

    /// Marks the columns that get their names from `with name(a, b) as …`.
    fn post_visit_query(&mut self, query: &mut ast::Query) -> ControlFlow<()> {
        for table in query.with.iter_mut().flat_map(|with| &mut with.cte_tables) {
            let ast::SetExpr::Select(select) = &mut *table.query.body else {
                continue;
            };
            for (item, column) in select.projection.iter_mut().zip(&table.alias.columns) {
                let (SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }) = item
                else {
                    break;
                };
                Conversion::Alias.mark_with(expr, text(&*column.name.value));
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, select: &mut ast::Select) -> ControlFlow<()> {
        if let Some(condition) = &mut select.selection {
            Conversion::Truth.mark(condition);
        }
        for item in &mut select.projection {
            if let SelectItem::ExprWithAlias { expr, alias } = item {
                Conversion::Alias.mark_with(expr, text(&*alias.value));
            }
        }
        ControlFlow::Continue(())
    }
}

fn is_constant(expression: &Expr) -> bool {
    match expression {
        Expr::UnaryOp { expr, .. } => is_constant(expr),
        Expr::BinaryOp { left, right, .. } => is_constant(left) && is_constant(right),
        Expr::Array(list) => list.elem.is_empty(),
        other => matches!(other, Expr::Value(value) if value.value != Value::Null),
    }
}

/// Marks operands that must have one type, which a constant among them decides.
fn mark_alike(operands: Vec<&mut Expr>) {
    let constant = operands
        .iter()
        .find(|operand| is_constant(operand))
        .map(|constant| Expr::clone(constant));
    for operand in operands.into_iter().filter(|operand| !is_constant(operand)) {
        match &constant {
            Some(constant) => Conversion::Like.mark_with(operand, constant.clone()),
            None => Conversion::Text.mark(operand),
        }
    }
}

fn mark_operands(expression: &mut Expr) {
    use Conversion::{Number, Text, Time, Truth};
    match expression {
        Expr::Function(call) => {
            let name = call.name.to_string().to_lowercase();
            if let Some(conversion) = Conversion::named(&name)
                && let [first, others @ ..] = &arguments(call)[..]
            {
                let second = others
                    .first()
                    .map_or_else(|| Expr::value(Value::Null), |second| Expr::clone(second));
                *expression = Expr::clone(first);
                return conversion.mark_with(expression, second);
            }
            mark_arguments(&name, call);
            if is_among(UNSIGNED, &name) {
                Conversion::Signed.mark(expression);
            } else if name == "string_agg" {
                // Its result has the type that marks JSON.
                Conversion::Document.mark(expression);
            } else if is_among("min max least greatest coalesce ifnull nvl nullif", &name) {
                Conversion::Alike.mark(expression);
            } else if is_among("avg mean median percentile_cont quantile_cont abs", &name) {
                Conversion::Statistic.mark(expression);
            }
        }
        Expr::Cast {
            expr,
            data_type,
            kind,
            ..
        } => mark_cast(expr, data_type, kind),
        Expr::Like { expr, .. }
        | Expr::ILike { expr, .. }
        | Expr::SimilarTo { expr, .. }
        | Expr::Substring { expr, .. }
        | Expr::Trim { expr, .. }
        | Expr::Overlay { expr, .. }
        | Expr::Position { r#in: expr, .. } => Text.mark(expr),
        Expr::AnyOp { left, right, .. } if !matches!(**right, Expr::Subquery(_)) => {
            Text.mark(left);
            Conversion::List.mark(right);
            Text.mark(right);
        }
        Expr::Extract { expr, .. } => Time.mark(expr),
        Expr::Ceil { expr, .. } | Expr::Floor { expr, .. } if !is_constant(expr) => {
            Number.mark(expr);
        }
        // Without parentheses, `DataFusion` negates only the first part of '1 day 2 hours'.
        Expr::UnaryOp {
            op: UnaryOperator::Minus,
            expr,
        } if matches!(**expr, Expr::Interval(_)) => **expr = Expr::Nested(expr.clone()),
        Expr::UnaryOp {
            op: UnaryOperator::Minus,
            expr,
        } if !is_constant(expr) => {
            *expression = *expr.clone();
            Number.mark(expression);
            Conversion::Negated.mark(expression);
        }
        Expr::IsTrue(expr)
        | Expr::IsFalse(expr)
        | Expr::IsNotTrue(expr)
        | Expr::IsNotFalse(expr)
        | Expr::UnaryOp {
            op: UnaryOperator::Not,
            expr,
        } => Truth.mark(expr),
        Expr::AtTimeZone {
            timestamp,
            time_zone,
        } => {
            let zone = *time_zone.clone();
            *expression = *timestamp.clone();
            Conversion::InZone.mark_with(expression, zone);
        }
        _ => mark_compared(expression),
    }
}

fn mark_cast(operand: &mut Expr, to: &DataType, kind: &CastKind) {
    let conversion = match to {
        DataType::Date => Conversion::Date,
        DataType::Timestamp(_, TimezoneInfo::None | TimezoneInfo::WithoutTimeZone) => {
            Conversion::Local
        }
        DataType::Timestamp(..) => Conversion::Instant,
        DataType::Time(..) => Conversion::TimeOfDay,
        _ => return Conversion::Text.mark(operand),
    };
    conversion.mark_with(
        operand,
        Expr::value(Value::Boolean(matches!(
            kind,
            CastKind::TryCast | CastKind::SafeCast
        ))),
    );
}

/// Marks the operands of the comparisons that are no binary operators.
fn mark_compared(expression: &mut Expr) {
    match expression {
        // The planner sees the operands only of binary operators.
        Expr::Between {
            expr,
            negated,
            low,
            high,
        } if let Ok(both) = fill(
            if *negated {
                "$1 < $2 or $1 > $3"
            } else {
                "$1 >= $2 and $1 <= $3"
            },
            &[*expr.clone(), *low.clone(), *high.clone()],
        ) =>
        {
            *expression = both;
        }
        Expr::Between {
            expr, low, high, ..
        } => mark_alike(vec![expr, low, high]),

        Expr::InList { expr, list, .. } => {
            mark_alike([&mut **expr].into_iter().chain(list).collect());
        }
        Expr::IsDistinctFrom(left, right) | Expr::IsNotDistinctFrom(left, right) => {
            mark_alike(vec![left, right]);
        }
        Expr::Case {
            operand,
            conditions,
            else_result,
            ..
        } => {
            let (tests, results): (Vec<_>, Vec<_>) = conditions
                .iter_mut()
                .map(|arm| (&mut arm.condition, &mut arm.result))
                .unzip();
            match operand {
                Some(operand) => mark_alike(tests.into_iter().chain([&mut **operand]).collect()),
                None => tests
                    .into_iter()
                    .for_each(|test| Conversion::Truth.mark(test)),
            }
            if results.len() > 1 || else_result.is_some() {
                mark_alike(
                    results
                        .into_iter()
                        .chain(else_result.as_deref_mut())
                        .collect(),
                );
            }
        }
        _ => {}
    }
    if matches!(
        expression,
        Expr::InList { .. }
            | Expr::IsDistinctFrom(..)
            | Expr::IsNotDistinctFrom(..)
            | Expr::Case { .. }
    ) {
        Conversion::Alike.mark(expression);
    }
}

fn mark_arguments(name: &str, call: &mut Function) {
    if let Some(condition) = &mut call.filter {
        Conversion::Truth.mark(condition);
    }
    if is_among(OF_NUMBERS, name) {
        for key in &mut call.within_group {
            Conversion::Number.mark(&mut key.expr);
        }
    }
    if let ("nullif", [value, other]) = (name, &mut arguments(call)[..])
        && matches!(other, Expr::Value(zero) if zero.to_string().parse() == Ok(0.0))
    {
        Conversion::PlainZero.mark(value);
    }
    let operands = arguments(call);
    if is_among("coalesce nullif ifnull nvl greatest least", name) {
        return mark_alike(operands);
    }
    let separator = operands
        .first()
        .filter(|first| name == "concat_ws" && is_constant(first))
        .map(|first| Expr::clone(first));
    for (index, operand) in operands.into_iter().enumerate() {
        match (name, index) {
            _ if is_among(OF_ANY_VALUE, name) || matches!(operand, Expr::Lambda(_)) => continue,
            (_, 1..) if let Some(separator) = &separator => {
                Conversion::Joined.mark_with(operand, separator.clone());
                continue;
            }
            ("date_part" | "datepart" | "date_trunc" | "datetrunc" | "date_bin", 1)
            | ("to_char" | "date_format", 0) => Conversion::Time,
            ("round", 1) if is_constant(operand) => Conversion::Places,
            _ if is_constant(operand) => continue,
            ("to_date", 0) => Conversion::Local,
            ("min" | "max", 0) => Conversion::Extreme,
            ("bool_and" | "bool_or", 0) => Conversion::Truth,
            ("unnest" | "cardinality" | "array_length", 0) => Conversion::List,
            (_, 0) if is_among(super::tokens::TAKE_LAMBDAS, name) => Conversion::List,
            (_, 0)
                if let Some(("array" | "list", action)) = name.split_once('_')
                    && !is_among("prepend push_front repeat", action) =>
            {
                Conversion::List.mark(operand);
                if is_among("sort min max", action) {
                    Conversion::Ordered
                } else {
                    Conversion::Text
                }
            }
            (_, 0) if name.starts_with("json_") => Conversion::Document,
            _ if is_among(OF_NUMBERS, name) => Conversion::Number,
            _ => Conversion::Text,
        }
        .mark(operand);
    }
}
