//! Finds the filters that a bloom filter can answer: `field = value`, `field in (…)`, and an `or` of those.

use datafusion::arrow::datatypes::{DataType, FieldRef, Fields};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::utils::split_binary;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};
use loader_dataset::data_file::{Lookup, SoughtValues};
use loader_rows::conform::position_by_name;

/// A filter that holds only where a field has one of some values.
#[derive(Debug, Clone)]
pub(super) struct Equality {
    /// The column, then one name for each struct on the way.
    path: Vec<String>,
    values: SoughtValues,
}

impl Equality {
    pub(super) fn of(filter: &Expr) -> Option<Self> {
        let mut field = None;
        let mut literals = Vec::new();
        for alternative in split_binary(filter, Operator::Or) {
            let (compared, values) = match alternative {
                Expr::BinaryExpr(BinaryExpr {
                    left,
                    op: Operator::Eq,
                    right,
                }) => (left, std::slice::from_ref(&**right)),
                Expr::InList(list) if !list.negated => (&list.expr, list.list.as_slice()),
                _ => return None,
            };
            if *field.get_or_insert(compared) != compared {
                return None;
            }
            literals.extend(values);
        }
        let mut values = SoughtValues::default();
        values.texts = literals
            .iter()
            .map(|literal| Some(text(literal)?.into()))
            .collect();
        values.numbers = literals.into_iter().map(number).collect();
        Some(Self {
            path: path(field?)?,
            values,
        })
    }

    /// Returns the lookup in a file with these columns, if it has the field.
    pub(super) fn lookup(&self, columns: &Fields) -> Option<Lookup<'_>> {
        let mut steps: Vec<FieldRef> = Vec::new();
        for name in &self.path {
            let fields = match steps.last().map(|outer| outer.data_type()) {
                None => columns,
                Some(DataType::Struct(fields)) => fields,
                Some(_) => return None,
            };
            steps.push(FieldRef::clone(
                fields.get(position_by_name(fields, name)?)?,
            ));
        }
        Some(Lookup::new(steps, &self.values))
    }
}

fn path(field: &Expr) -> Option<Vec<String>> {
    match field {
        Expr::Column(column) => Some(vec![column.name.clone()]),
        Expr::ScalarFunction(call) if call.name() == "get_field" => {
            let (outer, names) = call.args.split_first()?;
            let names = names.iter().map(|name| text(name).map(str::to_owned));
            path(outer)?.into_iter().map(Some).chain(names).collect()
        }
        _ => None,
    }
}

fn text(literal: &Expr) -> Option<&str> {
    literal.as_literal()?.try_as_str()?
}

fn number(literal: &Expr) -> Option<i64> {
    match *literal.as_literal()? {
        ScalarValue::Int32(number) => number.map(i64::from),
        ScalarValue::Int64(number) => number,
        _ => None,
    }
}
