//! A function that the planner inserts, made from a closure on arrays.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::utils::take_function_args;
use datafusion::error::Result as EngineResult;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};

type Body = dyn Fn(Vec<ArrayRef>, &DataType) -> EngineResult<ArrayRef> + Send + Sync;

/// Within a statement, the name and the result's type must identify the closure.
pub(crate) struct ArrayFunction {
    name: String,
    result: ResultType,
    may_add_nulls: bool,
}

enum ResultType {
    Fixed(DataType),
    OfFirstArgument(fn(&DataType) -> DataType),
}

impl ArrayFunction {
    pub(crate) fn new(name: &str, result: DataType) -> Self {
        // The optimiser takes calls with the same name and arguments for equal.
        let name = if result.is_string() {
            name.to_owned()
        } else {
            format!("{name}<{result}>")
        };
        Self {
            name,
            result: ResultType::Fixed(result),
            may_add_nulls: false,
        }
    }

    /// Returns a function whose type follows from that of its first argument, which the analyser may still change.
    pub(crate) fn typed_by_argument(name: &str, result: fn(&DataType) -> DataType) -> Self {
        Self {
            name: name.to_owned(),
            result: ResultType::OfFirstArgument(result),
            may_add_nulls: false,
        }
    }

    pub(crate) fn adding_nulls(self, may_add_nulls: bool) -> Self {
        Self {
            may_add_nulls,
            ..self
        }
    }

    /// `body` gets the arguments' values and the result's type.
    pub(crate) fn call<const N: usize>(
        self,
        arguments: [Expr; N],
        body: impl Fn([ArrayRef; N], &DataType) -> EngineResult<ArrayRef> + Send + Sync + 'static,
    ) -> Expr {
        let body = Box::new(move |arrays, result: &DataType| {
            body(take_function_args("an inserted function", arrays)?, result)
        });
        ScalarUDF::new_from_impl(Definition {
            function: self,
            body,
        })
        .call(arguments.into())
    }
}

struct Definition {
    function: ArrayFunction,
    body: Box<Body>,
}

impl ScalarUDFImpl for Definition {
    fn name(&self) -> &str {
        &self.function.name
    }

    fn signature(&self) -> &Signature {
        static ANY: LazyLock<Signature> =
            LazyLock::new(|| Signature::variadic_any(Volatility::Immutable));
        &ANY
    }

    fn return_type(&self, arguments: &[DataType]) -> EngineResult<DataType> {
        Ok(match &self.function.result {
            ResultType::Fixed(result) => result.clone(),
            ResultType::OfFirstArgument(result) => arguments.first().map_or(DataType::Null, result),
        })
    }

    fn return_field_from_args(&self, call: ReturnFieldArgs<'_>) -> EngineResult<FieldRef> {
        let is_nullable =
            self.function.may_add_nulls || call.arg_fields.iter().any(|field| field.is_nullable());
        let arguments = Vec::from_iter(
            call.arg_fields
                .iter()
                .map(|field| field.data_type().clone()),
        );
        Ok(Arc::new(Field::new(
            self.name(),
            self.return_type(&arguments)?,
            is_nullable,
        )))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> EngineResult<ColumnarValue> {
        let arrays = call
            .args
            .into_iter()
            .map(|argument| argument.into_array(call.number_rows));
        (self.body)(
            arrays.collect::<EngineResult<_>>()?,
            call.return_field.data_type(),
        )
        .map(ColumnarValue::Array)
    }
}

impl fmt::Debug for Definition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl PartialEq for Definition {
    fn eq(&self, other: &Self) -> bool {
        self.name() == other.name()
    }
}

impl Eq for Definition {}

impl Hash for Definition {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name().hash(state);
    }
}
