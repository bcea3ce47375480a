//! Rewrites the clauses, paths and lambdas of other dialects into the forms that `DataFusion` plans.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    self, AccessExpr, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, GroupByExpr,
    GroupByWithModifier, LimitClause, OrderByKind, Query, Select, SelectItem, SetExpr, Value,
    VisitMut as _, VisitorMut,
};

use super::template::{is_among, text};
use super::tokens::TAKE_LAMBDAS;

pub(super) fn normalize(syntax: &mut ast::Statement) {
    let _never_breaks = syntax.visit(&mut Normalizer);
}

struct Normalizer;

impl VisitorMut for Normalizer {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        fetch_as_limit(query);
        order_by_all(query);
        order_by_aliases(query);
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        if let GroupByExpr::Expressions(keys, modifiers) = &mut select.group_by
            && !keys.iter().any(|key| matches!(key, Expr::Value(_)))
        {
            let grouping = match modifiers[..] {
                [GroupByWithModifier::Rollup] => Expr::Rollup,
                [GroupByWithModifier::Cube] => Expr::Cube,
                _ => return ControlFlow::Continue(()),
            };
            *keys = vec![grouping(keys.drain(..).map(|key| vec![key]).collect())];
            modifiers.clear();
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expression: &mut Expr) -> ControlFlow<()> {
        match expression {
            Expr::CompoundFieldAccess { root, access_chain } => {
                if let Expr::Nested(inner) = &**root
                    && let Some(mut names) = names_of(inner)
                {
                    while let Some(AccessExpr::Dot(Expr::Identifier(name))) = access_chain.first() {
                        names.push(name.clone());
                        access_chain.remove(0);
                        **root = Expr::CompoundIdentifier(names.clone());
                    }
                    if access_chain.is_empty() {
                        *expression = *root.clone();
                    }
                }
            }
            Expr::Function(call)
                if is_among(TAKE_LAMBDAS, &call.name.to_string().to_lowercase()) =>
            {
                if let FunctionArguments::List(list) = &mut call.args {
                    list.args.iter_mut().for_each(restore_lambda);
                }
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }
}

fn number(value: usize) -> Expr {
    Expr::value(Value::Number(value.to_string(), false))
}

fn names_of(expression: &Expr) -> Option<Vec<ast::Ident>> {
    match expression {
        Expr::Identifier(name) => Some(vec![name.clone()]),
        Expr::CompoundIdentifier(names) => Some(names.clone()),
        _ => None,
    }
}

fn fetch_as_limit(query: &mut Query) {
    let offset = match &query.limit_clause {
        None => None,
        Some(LimitClause::LimitOffset {
            limit: None,
            offset,
            ..
        }) => offset.clone(),
        Some(_) => return,
    };
    if let Some(fetch) = query
        .fetch
        .take_if(|fetch| !fetch.percent && !fetch.with_ties)
    {
        query.limit_clause = Some(LimitClause::LimitOffset {
            limit: fetch.quantity.or_else(|| Some(number(1))),
            offset,
            limit_by: Vec::new(),
        });
    }
}

fn order_by_all(query: &mut Query) {
    if let (SetExpr::Select(select), Some(order)) = (&*query.body, &mut query.order_by)
        && let OrderByKind::Expressions(keys) = &mut order.kind
        && let [all] = &keys[..]
        && all.expr.to_string().eq_ignore_ascii_case("all")
        && select.projection.iter().all(|item| match item {
            SelectItem::UnnamedExpr(expr) => *expr != all.expr,
            SelectItem::ExprWithAlias { alias, .. } => alias.value != all.expr.to_string(),
            _ => false,
        })
    {
        *keys = (1..=select.projection.len())
            .map(|position| ast::OrderByExpr {
                expr: number(position),
                ..all.clone()
            })
            .collect();
    }
}

/// Sorts by the position of an aggregate that the result has, because its alias may hide its column, as in `max(at) as at`.
fn order_by_aliases(query: &mut Query) {
    if let (SetExpr::Select(select), Some(order)) = (&*query.body, &mut query.order_by)
        && let OrderByKind::Expressions(keys) = &mut order.kind
    {
        for (item, position) in select.projection.iter().zip(1..) {
            match item {
                SelectItem::ExprWithAlias {
                    expr: Expr::Function(call),
                    alias,
                } if call.args.to_string() == format!("({alias})") => {
                    for key in keys
                        .iter_mut()
                        .filter(|key| matches!(&key.expr, Expr::Function(own) if own == call))
                    {
                        key.expr = number(position);
                    }
                }
                SelectItem::UnnamedExpr(_) | SelectItem::ExprWithAlias { .. } => {}
                _ => return,
            }
        }
    }
}

/// Replaces the named argument that has stood in for a lambda.
fn restore_lambda(argument: &mut FunctionArg) {
    let FunctionArg::Named {
        name,
        arg: FunctionArgExpr::Expr(body),
        ..
    } = argument
    else {
        return;
    };
    // The planner would take a parameter before a dot for a table.
    let _never_breaks = ast::visit_expressions_mut(body, |part| {
        if let Expr::CompoundIdentifier(names) = part
            && let [first, fields @ ..] = &names[..]
            && first == name
        {
            *part = Expr::CompoundFieldAccess {
                root: Box::new(Expr::Identifier(name.clone())),
                access_chain: fields
                    .iter()
                    .map(|field| {
                        AccessExpr::Subscript(ast::Subscript::Index {
                            index: text(&*field.value),
                        })
                    })
                    .collect(),
            };
        }
        ControlFlow::<()>::Continue(())
    });
    *argument = FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Lambda(ast::LambdaFunction {
        params: ast::OneOrManyWithParens::One(ast::LambdaFunctionParameter {
            name: name.clone(),
            data_type: None,
        }),
        body: Box::new(body.clone()),
        syntax: ast::LambdaSyntax::Arrow,
    })));
}

/// Rewrites the paths and intervals that the planner takes in only one spelling. The result's columns already have their names.
pub(super) fn respell(expression: &mut Expr) {
    match expression {
        // After a subscript or a call, the planner takes a field's name only as text.
        Expr::CompoundFieldAccess { root, access_chain } => {
            let has_names = matches!(**root, Expr::Identifier(_));
            for step in access_chain
                .iter_mut()
                .skip_while(|step| has_names && matches!(step, AccessExpr::Dot(_)))
            {
                if let AccessExpr::Dot(Expr::Identifier(name)) = step {
                    *step = AccessExpr::Dot(text(&*name.value));
                }
            }
        }
        // A window's frame takes the length of an interval only as text.
        Expr::Interval(ast::Interval { value, .. }) if value.to_string().parse::<u32>().is_ok() => {
            **value = text(value.to_string());
        }
        Expr::Interval(interval)
            if interval.leading_field.is_some() && !matches!(*interval.value, Expr::Value(_)) =>
        {
            let count = std::mem::replace(&mut interval.value, Box::new(text("1")));
            *expression = Expr::BinaryOp {
                left: count,
                op: ast::BinaryOperator::Multiply,
                right: Box::new(expression.clone()),
            };
        }
        // The planner finds a column of the outer query only without its fields.
        Expr::Subquery(subquery)
        | Expr::InSubquery { subquery, .. }
        | Expr::Exists { subquery, .. } => {
            let _never_breaks = ast::visit_expressions_mut(subquery, |part| {
                if let Expr::CompoundIdentifier(names) = part
                    && names.len() > 2
                {
                    let access_chain = names
                        .drain(2..)
                        .map(|name| AccessExpr::Dot(text(name.value)))
                        .collect();
                    *part = Expr::CompoundFieldAccess {
                        root: Box::new(Expr::Nested(Box::new(part.clone()))),
                        access_chain,
                    };
                }
                ControlFlow::<()>::Continue(())
            });
        }
        _ => {}
    }
}
