//! Rewrites a statement's syntax before it is planned.

use std::collections::HashSet;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    self, Distinct, Expr, Function, FunctionArgumentList, FunctionArguments, Ident, ObjectName,
    OrderByKind, Select, SelectFlavor, SelectItem, SetExpr, TableAlias, TableFactor, VisitorMut,
    WildcardAdditionalOptions,
};

use super::template::fill;
use crate::error::Error;

/// The names that stand for the bounds of the current window.
pub(crate) const WINDOW_BOUNDS: [&str; 2] = ["window_start", "window_end"];

/// The function after `from` that keeps the newest value of each key of a topic.
const NEWEST: &str = "newest";

/// Returns `TOPIC` for the table `newest(TOPIC)`, which is the name that the [`Rewriter`] gives to such a call.
pub(crate) fn argument_of_newest(table: &str) -> Option<&str> {
    table
        .strip_prefix(NEWEST)?
        .strip_prefix('(')?
        .strip_suffix(')')
}

/// Turns our additions to SQL into forms that `DataFusion` plans.
pub(super) struct Rewriter {
    /// True if the [`WINDOW_BOUNDS`] stand for the current window.
    pub(super) has_windows: bool,
}

impl Rewriter {
    /// Returns the bound that an expression names. A quoted name is a column.
    fn window_bound(&self, expression: &Expr) -> Option<Ident> {
        let Expr::Identifier(name) = expression else {
            return None;
        };
        let mut bounds = WINDOW_BOUNDS.into_iter();
        let bound = bounds.find(|bound| name.value.eq_ignore_ascii_case(bound))?;
        (self.has_windows && name.quote_style.is_none()).then(|| Ident::new(bound))
    }

    /// Returns true if an item of a `select` depends on a bound of the window, and on no column.
    pub(super) fn shows_window(&self, item: &SelectItem) -> bool {
        let mut has_bound = false;
        let column = ast::visit_expressions(item, |part| match part {
            _ if self.window_bound(part).is_some() => {
                has_bound = true;
                ControlFlow::Continue(())
            }
            Expr::Identifier(_)
            | Expr::CompoundIdentifier(_)
            | Expr::Function(Function { over: Some(_), .. }) => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        });
        has_bound && column.is_continue()
    }

    /// Returns the name for an expression that has none of its own.
    fn default_alias(&self, expression: &Expr) -> Option<String> {
        match expression {
            _ if let Some(bound) = self.window_bound(expression) => Some(bound.value),
            Expr::Identifier(_) | Expr::CompoundIdentifier(_) => None,
            // It may stand for several columns.
            Expr::Function(call) if call.name.to_string().eq_ignore_ascii_case("unnest") => None,
            Expr::Nested(inner) => Some(inner.to_string()),
            _ => Some(expression.to_string()),
        }
    }
}

impl VisitorMut for Rewriter {
    type Break = Error;

    /// Turns the call `newest(TOPIC)` into the name of a table, whose alias is the topic.
    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<Error> {
        let TableFactor::Table {
            name, alias, args, ..
        } = table
        else {
            return ControlFlow::Continue(());
        };
        let Some(call) = args.take_if(|_| name.to_string().eq_ignore_ascii_case(NEWEST)) else {
            return ControlFlow::Continue(());
        };
        let [argument] = &call.args[..] else {
            return ControlFlow::Break(Error::refused(
                "newest() takes the name of one topic",
                "write newest(TOPIC); it goes by the key of each record",
            ));
        };
        // The name was parsed as an expression, which prints a dash as a subtraction.
        let topic = argument
            .to_string()
            .replace(" - ", "-")
            .replace(['"', '\''], "");
        *name = ObjectName::from(vec![Ident::with_quote('"', format!("{NEWEST}({topic})"))]);
        alias.get_or_insert_with(|| TableAlias {
            explicit: true,
            name: Ident::with_quote('"', topic),
            columns: Vec::new(),
            at: None,
        });
        ControlFlow::Continue(())
    }

    /// There are no schemas or catalogs, so `logs.web` is one topic.
    fn pre_visit_relation(&mut self, relation: &mut ObjectName) -> ControlFlow<Error> {
        let parts = relation.0.iter().filter_map(|part| part.as_ident());
        let parts: Vec<&str> = parts.map(|part| part.value.as_str()).collect();
        if parts.len() > 1 {
            *relation = ObjectName::from(vec![Ident::with_quote('"', parts.join("."))]);
        }
        ControlFlow::Continue(())
    }

    /// After `select distinct`, the planner finds an expression of `order by` only under the alias that
    /// `pre_visit_select` gives it.
    fn pre_visit_query(&mut self, query: &mut ast::Query) -> ControlFlow<Error> {
        if let (SetExpr::Select(select), Some(order)) = (&*query.body, &mut query.order_by)
            && let (Some(Distinct::Distinct), OrderByKind::Expressions(keys)) =
                (&select.distinct, &mut order.kind)
        {
            for key in keys
                .iter_mut()
                .filter(|key| !matches!(key.expr, Expr::Value(_)))
            {
                let is_key = |item: &SelectItem| matches!(item, SelectItem::UnnamedExpr(expr) if *expr == key.expr);
                if let Some(name) = self
                    .default_alias(&key.expr)
                    .filter(|_| select.projection.iter().any(is_key))
                {
                    key.expr = Expr::Identifier(Ident::with_quote('"', name));
                }
            }
        }
        ControlFlow::Continue(())
    }

    /// Lets `from t` select all columns, and names each expression by its text.
    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<Error> {
        if select.flavor == SelectFlavor::FromFirstNoSelect {
            select.flavor = SelectFlavor::Standard;
            select.projection = vec![SelectItem::Wildcard(WildcardAdditionalOptions::default())];
        }
        let mut aliases = HashSet::new();
        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(expr) = item
                && let Some(name) = self.default_alias(expr)
                && aliases.insert(name.clone())
            {
                let (expr, alias) = (expr.clone(), Ident::with_quote('"', name));
                *item = SelectItem::ExprWithAlias { expr, alias };
            }

            // As a column of its own, a series gives rows and not one list.
            if let SelectItem::ExprWithAlias { expr, .. } = item
                && matches!(expr, Expr::Function(call) if call.name.to_string().eq_ignore_ascii_case("generate_series"))
                && let Ok(rows) = fill("unnest($1)", std::slice::from_ref(expr))
            {
                *expr = rows;
            }
        }
        ControlFlow::Continue(())
    }

    /// Replaces a bound of the window by a call of the function that returns it.
    fn pre_visit_expr(&mut self, expression: &mut Expr) -> ControlFlow<Error> {
        if let Some(bound) = self.window_bound(expression) {
            *expression = call_without_arguments(bound);
        }
        ControlFlow::Continue(())
    }
}

fn call_without_arguments(function: Ident) -> Expr {
    Expr::Function(Function {
        name: ObjectName::from(vec![function]),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(FunctionArgumentList {
            duplicate_treatment: None,
            args: Vec::new(),
            clauses: Vec::new(),
        }),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    })
}
