//! Corrects `DataFusion`'s `to_timestamp` functions, which promise a time in the session's zone but drop the zone from a column,
//! or take a number for a local time.

use std::sync::Arc;

use datafusion::arrow::array::make_array;
use datafusion::arrow::datatypes::DataType;
use datafusion::config::ConfigOptions;
use datafusion::error::Result as EngineResult;
use datafusion::execution::{FunctionRegistry as _, SessionState};
use datafusion::logical_expr::{
    ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
};

pub(crate) fn register(state: &mut SessionState) -> EngineResult<()> {
    for unit in ["", "_seconds", "_millis", "_micros", "_nanos"] {
        let function = Zoned(state.udf(&format!("to_timestamp{unit}"))?);
        state.register_udf(Arc::new(function.into()))?;
    }
    Ok(())
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Zoned(Arc<ScalarUDF>);

impl ScalarUDFImpl for Zoned {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn return_type(&self, arguments: &[DataType]) -> EngineResult<DataType> {
        self.0.return_type(arguments)
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> EngineResult<ColumnarValue> {
        let (promised, rows) = (call.return_type().clone(), call.number_rows);
        let is_number = call.args.iter().all(|value| value.data_type().is_numeric());
        let without_zone = is_number
            .then(|| {
                self.0
                    .inner()
                    .with_updated_config(&ConfigOptions::default())
            })
            .flatten();
        let times = without_zone
            .as_ref()
            .unwrap_or(&self.0)
            .inner()
            .invoke_with_args(call)?
            .into_array(rows)?;
        Ok(make_array(times.to_data().into_builder().data_type(promised).build()?).into())
    }
}
