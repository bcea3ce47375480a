//! `min` and `max` of intervals: they compare lengths, and return an interval as it was written.

use std::collections::VecDeque;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray as _};
use datafusion::arrow::datatypes::{DataType, IntervalMonthDayNano, IntervalMonthDayNanoType};
use datafusion::common::ScalarValue;
use datafusion::error::Result as EngineResult;
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, Signature, Volatility,
};

use super::{INTERVAL, length_in_nanos};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Extreme {
    Shortest,
    Longest,
}

impl Extreme {
    pub(super) fn function(self) -> Arc<AggregateUDF> {
        let signature = Signature::exact(vec![INTERVAL], Volatility::Immutable);
        Arc::new(
            ExtremeFunction {
                extreme: self,
                signature,
            }
            .into(),
        )
    }

    /// Equal lengths are ordered by their parts, so that the result does not depend on the order of the rows.
    fn prefers(self, one: IntervalMonthDayNano, other: IntervalMonthDayNano) -> bool {
        let order = length_in_nanos(one)
            .cmp(&length_in_nanos(other))
            .then_with(|| one.cmp(&other));
        match self {
            Self::Shortest => order.is_lt(),
            Self::Longest => order.is_gt(),
        }
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct ExtremeFunction {
    extreme: Extreme,
    signature: Signature,
}

impl ExtremeFunction {
    fn start(&self, is_sliding: bool) -> Box<dyn Accumulator> {
        Box::new(ExtremeAccumulator {
            extreme: self.extreme,
            is_sliding,
            candidates: VecDeque::new(),
        })
    }
}

impl AggregateUDFImpl for ExtremeFunction {
    fn name(&self) -> &'static str {
        match self.extreme {
            Extreme::Shortest => "shortest_interval",
            Extreme::Longest => "longest_interval",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> EngineResult<DataType> {
        Ok(INTERVAL)
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }

    fn accumulator(&self, _: AccumulatorArgs<'_>) -> EngineResult<Box<dyn Accumulator>> {
        Ok(self.start(false))
    }

    fn create_sliding_accumulator(
        &self,
        _: AccumulatorArgs<'_>,
    ) -> EngineResult<Box<dyn Accumulator>> {
        Ok(self.start(true))
    }
}

#[derive(Debug)]
struct ExtremeAccumulator {
    extreme: Extreme,
    is_sliding: bool,
    /// The result, and in a sliding window the values that will be the result once the earlier ones have left.
    candidates: VecDeque<IntervalMonthDayNano>,
}

fn intervals(arguments: &[ArrayRef]) -> impl Iterator<Item = IntervalMonthDayNano> {
    arguments
        .iter()
        .take(1)
        .flat_map(|values| values.as_primitive::<IntervalMonthDayNanoType>())
        .flatten()
}

impl Accumulator for ExtremeAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> EngineResult<()> {
        for value in intervals(values) {
            while self
                .candidates
                .back()
                .is_some_and(|last| self.extreme.prefers(value, *last))
            {
                self.candidates.pop_back();
            }
            if self.is_sliding || self.candidates.is_empty() {
                self.candidates.push_back(value);
            }
        }
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        self.is_sliding
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> EngineResult<()> {
        for value in intervals(values) {
            self.candidates.pop_front_if(|first| *first == value);
        }
        Ok(())
    }

    fn evaluate(&mut self) -> EngineResult<ScalarValue> {
        Ok(ScalarValue::IntervalMonthDayNano(
            self.candidates.front().copied(),
        ))
    }

    fn state(&mut self) -> EngineResult<Vec<ScalarValue>> {
        Ok(vec![self.evaluate()?])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> EngineResult<()> {
        self.update_batch(states)
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.candidates.capacity() * size_of::<IntervalMonthDayNano>()
    }
}
