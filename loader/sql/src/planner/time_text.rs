//! The one rule for text that holds times: wherever it is ordered, compared or computed with, it is a time. It is still
//! returned as it was written.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::DFSchema;
use datafusion::error::Result as EngineResult;
use datafusion::functions::expr_fn::coalesce;
use datafusion::logical_expr::{Expr, ExprSchemable as _, Operator, binary_expr, when};

use super::TypedPlanner;
use crate::expressions::{call_parts, text_of};
use crate::text_kinds::TextKind;
use crate::times::reading::{DefaultUnit, NonTimes, TimeReader, without_key};

pub(super) fn is_text(value: &Expr, schema: &DFSchema) -> bool {
    matches!(
        value.get_type(schema),
        Ok(DataType::Utf8 | DataType::Utf8View)
    )
}

fn literal_kinds<'a>(operands: &'a [&Expr]) -> impl Iterator<Item = TextKind> + 'a {
    operands
        .iter()
        .filter_map(|operand| text_of(operand))
        .map(TextKind::of)
}

impl TypedPlanner {
    pub(super) fn reader(&self, non_times: NonTimes) -> TimeReader {
        TimeReader {
            zone: self.zone_rules.clone(),
            non_times,
        }
    }

    pub(super) fn counting_reader(&self) -> TimeReader {
        self.reader(NonTimes::Count(Arc::clone(&self.omissions)))
    }

    /// Returns a reader that counts the exceptions among times. `otherwise` applies if samples have not shown times.
    fn reader_for<'a>(
        &self,
        texts: impl IntoIterator<Item = &'a Expr>,
        otherwise: NonTimes,
    ) -> TimeReader {
        match self.text_kinds.of(texts).common_time() {
            Some(_) => self.counting_reader(),
            None => self.reader(otherwise),
        }
    }

    pub(super) fn parsed(&self, text: Expr, to: DataType) -> Expr {
        self.reader_for([&text], NonTimes::Fail).of_text(text, to)
    }

    pub(super) fn epoch_instant(&self, number: Expr, default: DefaultUnit) -> Expr {
        self.reader(NonTimes::Fail)
            .of_number(number, default, self.instant(TimeUnit::Microsecond))
    }

    pub(super) fn sort_key(&self, text: Expr) -> Expr {
        self.reader(NonTimes::Null).key_or_text(text)
    }

    /// Returns true if texts that are tested for equality must be replaced by their [`Self::sort_key`].
    pub(super) fn are_equal_by_time(&self, texts: &[&Expr]) -> bool {
        match literal_kinds(texts).max() {
            Some(TextKind::LocalTime | TextKind::Instant) => true,
            // `DataFusion` correlates a subquery only by plain columns.
            Some(TextKind::Date) | None => {
                !texts.iter().any(|text| text.contains_outer())
                    && self.text_kinds.of(texts.iter().copied()).has_clock()
            }
            Some(_) => false,
        }
    }

    fn note_text_order(&self, operands: &str, remedy: &str) {
        self.omissions.note(
            "the statement",
            &format!("comparisons by spelling, of {operands}"),
            1,
            || remedy.to_owned(),
        );
    }

    /// Warns if all of these texts hold numbers, because `9` then comes after `10`.
    pub(super) fn note_order_of_numbers(&self, texts: &[&Expr]) {
        if texts
            .iter()
            .all(|text| self.text_kinds.of([*text]).has(TextKind::Number))
        {
            self.note_text_order(
                "numbers in text",
                "for their order as numbers, write try_cast(x as double)",
            );
        }
    }

    /// Compares two texts as times, unless they cannot be such.
    pub(super) fn compared_as_times(
        &self,
        left: &Expr,
        operator: Operator,
        right: &Expr,
    ) -> Option<Expr> {
        let by = |key: &dyn Fn(Expr) -> Expr| {
            binary_expr(key(left.clone()), operator, key(right.clone()))
        };
        if matches!(operator, Operator::Eq | Operator::NotEq) {
            return self
                .are_equal_by_time(&[left, right])
                .then(|| by(&|text| self.sort_key(text)));
        }
        if !literal_kinds(&[left, right]).all(TextKind::is_time) {
            return None;
        }
        self.note_order_of_numbers(&[left, right]);
        let kinds = self.text_kinds.of([left, right]);
        if kinds.common_time().is_some() {
            return Some(by(&|text| self.counting_reader().key(text)));
        }
        if literal_kinds(&[left, right]).next().is_some()
            && [left, right]
                .iter()
                .any(|text| !self.text_kinds.of([*text]).may_have_times())
        {
            self.note_text_order(
                "text that is not ISO 8601 with a time",
                "convert it, as in to_date(x, '%d.%m.%Y') or x::bigint",
            );
        }
        kinds.may_have_times().then(|| {
            coalesce(vec![
                by(&|text| self.reader(NonTimes::Null).key(text)),
                by(&|text| text),
            ])
        })
    }

    /// Applies the rule to operands that must have one type: those of `in`, `is distinct from`, `case`, `coalesce`, `max` and
    /// the like.
    pub(super) fn with_alike_operands(
        &self,
        mut whole: Expr,
        schema: &DFSchema,
    ) -> EngineResult<Expr> {
        let mut compared: Vec<&mut Expr> = match &mut whole {
            Expr::InList(list) => list.list.iter_mut().chain([&mut *list.expr]).collect(),
            Expr::BinaryExpr(binary) => vec![&mut binary.left, &mut binary.right],
            Expr::Case(case) => {
                let (choices, mut results): (Vec<_>, Vec<_>) = case
                    .when_then_expr
                    .iter_mut()
                    .map(|(choice, result)| (&mut **choice, &mut **result))
                    .unzip();
                results.extend(case.else_expr.as_deref_mut());
                self.unify_times(&mut results, schema)?;
                choices
                    .into_iter()
                    .chain(case.expr.as_deref_mut())
                    .collect()
            }
            _ => return self.with_alike_arguments(whole, schema),
        };
        self.unify_times(&mut compared, schema)?;
        if compared.iter().all(|operand| is_text(operand, schema))
            && self.are_equal_by_time(&Vec::from_iter(compared.iter().map(|operand| &**operand)))
        {
            for operand in compared {
                *operand = self.sort_key(operand.clone());
            }
        }
        Ok(whole)
    }

    fn with_alike_arguments(&self, mut call: Expr, schema: &DFSchema) -> EngineResult<Expr> {
        let Some((name, arguments)) = call_parts(&mut call) else {
            return Ok(call);
        };
        self.unify_times(&mut Vec::from_iter(&mut *arguments), schema)?;
        match (name, arguments) {
            (_, all) if !all.iter().all(|argument| is_text(argument, schema)) => Ok(call),
            ("nullif", [value, other]) if self.are_equal_by_time(&[value, other]) => when(
                binary_expr(
                    self.sort_key(value.clone()),
                    Operator::IsDistinctFrom,
                    self.sort_key(other.clone()),
                ),
                value.clone(),
            )
            .end(),
            ("min" | "max" | "least" | "greatest", texts)
                if self.text_kinds.of(&*texts).may_have_times() =>
            {
                let reader = self.reader_for(&*texts, NonTimes::Null);
                for text in texts {
                    *text = reader.clone().with_key(text.clone());
                }
                Ok(without_key(call))
            }
            ("min" | "max", [text]) => {
                self.note_order_of_numbers(&[text]);
                Ok(call)
            }
            _ => Ok(call),
        }
    }
}
