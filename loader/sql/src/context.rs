//! Sets `DataFusion` up for one statement, and plans the statement.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::TableProvider;
use datafusion::common::TableReference;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::execution::context::SQLOptions;
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::execution::{
    FunctionRegistry as _, SendableRecordBatchStream, SessionState, SessionStateBuilder,
    TaskContext,
};
use datafusion::logical_expr::cast;
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, Volatility};
use datafusion::physical_optimizer::optimizer::PhysicalOptimizer;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::{ExecutionPlan, execute_stream};
use datafusion::prelude::{SessionConfig, SessionContext};
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast;
use datafusion_functions_json::JSON_UNION_DATA_TYPE;
use datafusion_functions_json::functions::json_union_to_text;

use crate::error::Error;
use crate::in_subqueries::NULL_AWARE_IN_SUBQUERIES;
use crate::intervals::{INTERVAL_LENGTHS, frames_by_groups};
use crate::json::{JSON, JSON_MARK};
use crate::lossy_casts::PRESERVED_CASTS;
use crate::overflow::OVERFLOW_CHECKS;
use crate::planner::TypedPlanner;
use crate::set_operations::count_equal_rows;
use crate::settings::Settings;
use crate::short_circuits::{self, PRESERVED_CASES};
use crate::table::Table;
use crate::times::TIME_OPERATIONS;
use crate::times::fine_bounds::FINE_BOUNDS;
use crate::{expressions, statement};

/// The most names of one statement that are no columns and get another meaning.
const MAX_RESOLVED_NAMES: u32 = 32;

/// A session of `DataFusion`. It can read no file, only the tables that are registered with it.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) session: SessionContext,
    planner: Arc<TypedPlanner>,
}

impl Context {
    /// With `saves_memory`, statements are slower, but joins can spill and batches are small.
    pub(crate) fn new(
        runtime: &Arc<RuntimeEnv>,
        threads: usize,
        saves_memory: bool,
        planner: TypedPlanner,
    ) -> Result<Self, Error> {
        let planner = Arc::new(planner);
        let mut config = SessionConfig::new()
            // Only a plan with several partitions gets a sort-merge join.
            .with_target_partitions(threads.max(1 + usize::from(saves_memory)))
            // Scans fill the threads, and a single partition keeps its order.
            .with_round_robin_repartition(false);
        let options = config.options_mut();
        options.sql_parser.enable_ident_normalization = false;
        options.sql_parser.map_string_types_to_utf8view = false;
        options.execution.time_zone = Some(planner.zone.to_string());
        if saves_memory {
            options.set("datafusion.execution.batch_size", "512")?;
            options.execution.sort_spill_reservation_bytes = 1 << 20;
        }
        // A short circuit hides from the physical planner that a `case` is never null.
        options.execution.skip_physical_aggregate_schema_check = true;
        options.explain.physical_plan_only = true;
        options.optimizer.prefer_hash_join = !saves_memory;
        // `DataFusion`'s physical filter pushdown matches columns by name, so it confuses the two sides of a join.
        // Its logical optimiser has already moved the filters down.
        let mut physical_rules = PhysicalOptimizer::new().rules;
        physical_rules.retain(|rule| !rule.name().starts_with("FilterPushdown"));
        let mut state = SessionStateBuilder::new()
            .with_physical_optimizer_rules(physical_rules)
            .with_config(config)
            .with_runtime_env(Arc::clone(runtime))
            .with_expr_planners(vec![Arc::<TypedPlanner>::clone(&planner)])
            .with_default_features()
            .with_analyzer_rule(Arc::new(OVERFLOW_CHECKS))
            .with_analyzer_rule(Arc::new(FINE_BOUNDS))
            .with_analyzer_rule(Arc::new(TIME_OPERATIONS))
            .with_analyzer_rule(Arc::new(INTERVAL_LENGTHS))
            .with_analyzer_rule(Arc::new(PRESERVED_CASES))
            .with_analyzer_rule(Arc::new(PRESERVED_CASTS))
            .with_analyzer_rule(Arc::new(NULL_AWARE_IN_SUBQUERIES))
            .build();

        datafusion_functions_json::register_all(&mut state)?;
        crate::zoned_results::register(&mut state)?;
        state.register_udf(crate::intervals::justify_hours())?;
        Ok(Self {
            session: SessionContext::new_with_state(state),
            planner,
        })
    }

    /// Returns the names of the tables that a statement reads.
    pub(crate) fn table_names(&self, syntax: &ast::Statement) -> Result<Vec<String>, Error> {
        let state = self.session.state();
        let statement = Statement::Statement(Box::new(syntax.clone()));
        let references = state.resolve_table_references(&statement)?.into_iter();
        let names = references.map(|reference| reference.table().to_owned());
        // A topic may have the name of a function that makes rows, so only a call is one.
        let text = syntax.to_string();
        let is_call = |name: &String| {
            state.table_functions().contains_key(name) && text.contains(&format!("{name}("))
        };
        Ok(names.filter(|name| !is_call(name)).collect())
    }

    pub(crate) fn register(&self, name: &str, table: Arc<dyn TableProvider>) -> Result<(), Error> {
        self.session
            .register_table(TableReference::bare(name), table)?;
        Ok(())
    }

    /// Plans a statement whose tables are registered.
    pub(crate) async fn plan(
        &self,
        syntax: &ast::Statement,
        tables: &[Table],
    ) -> Result<LogicalPlan, Error> {
        loop {
            let plan = self.plan_with_known_kinds(syntax).await;
            if !self.planner.text_kinds.learn(tables).await {
                return plan;
            }
        }
    }

    /// Lets a plan see the nanoseconds of rounded times. `tables` has each table's name and its rows with their leftovers.
    pub(crate) fn with_exact_times(
        &self,
        plan: &LogicalPlan,
        tables: impl Iterator<Item = (String, Arc<dyn TableProvider>)>,
        settings: &Settings,
    ) -> Result<LogicalPlan, Error> {
        // The search for times in text would mistake this text for that of a field.
        let returns_text = settings.returns_times_as_text && !settings.returns_typed_times;
        let exact = self
            .planner
            .with_exact_times(plan.clone(), &tables.collect(), returns_text)?;

        // The rule `PushDownLeafProjections` would duplicate hidden columns, as in `select times['a'] from (select * from t where …)`.
        if exact != *plan {
            let state = self.session.state_ref();
            let mut state = state.write();
            state
                .config_mut()
                .options_mut()
                .optimizer
                .enable_leaf_expression_pushdown = false;
        }
        Ok(exact)
    }

    /// Lets a plan return its text that holds times or dates as such.
    pub(crate) async fn with_typed_times(
        &self,
        plan: LogicalPlan,
        tables: &[Table],
    ) -> Result<LogicalPlan, Error> {
        loop {
            let typed = self.planner.with_typed_times(plan.clone());
            if !self.planner.text_kinds.learn(tables).await {
                return Ok(typed?);
            }
        }
    }

    async fn plan_with_known_kinds(&self, syntax: &ast::Statement) -> Result<LogicalPlan, Error> {
        let (mut syntax, mut resolutions) = (syntax.clone(), 0..MAX_RESOLVED_NAMES);
        let plan = loop {
            let statement = Statement::Statement(Box::new(syntax.clone()));
            match self.session.state().statement_to_plan(statement).await {
                Err(error)
                    if let Some(name) = crate::error::unknown_name(&error)
                        && resolutions.next().is_some()
                        && statement::resolve_name(
                            &mut syntax,
                            name,
                            self.planner.knows_all_fields,
                        ) => {}
                plan => break plan?,
            }
        };
        let read_only = SQLOptions::new()
            .with_allow_ddl(false)
            .with_allow_dml(false)
            .with_allow_statements(false);
        read_only
            .verify_plan(&plan)
            .map_err(|_| statement::writes())?;
        let plan = plan.transform_up_with_subqueries(frames_by_groups)?.data;
        let plan = plan.transform_up_with_subqueries(count_equal_rows)?.data;
        Ok(plan
            .transform_up_with_subqueries(|node| self.planner.convert_keys(node))?
            .data)
    }

    /// Does the work that all executions of a plan share.
    pub(crate) fn prepare(&self, plan: LogicalPlan) -> Result<PreparedPlan, Error> {
        let mut has_stable_call = false;
        expressions::for_each(&plan, |part| {
            if let Expr::ScalarFunction(call) = part {
                has_stable_call |= call.func.signature().volatility == Volatility::Stable;
            }
        })?;
        let state = self.session.state();
        Ok(PreparedPlan {
            plan: if has_stable_call {
                plan
            } else {
                optimize(&state, &plan)?
            },
            task: state.task_ctx(),
            session: self.session.clone(),
            optimized_in: (!has_stable_call).then_some(state),
        })
    }

    /// Returns the name and the kind of each function, in order.
    pub(crate) fn functions(&self) -> BTreeSet<(String, &'static str)> {
        let state = self.session.state();
        let scalars = state
            .scalar_functions()
            .keys()
            .chain(state.higher_order_functions().keys())
            .map(|name| (name.clone(), "scalar"));
        let aggregates = state
            .aggregate_functions()
            .keys()
            .map(|name| (name.clone(), "aggregate"));
        let windows = state
            .window_functions()
            .keys()
            .map(|name| (name.clone(), "window"));
        let translated = statement::translated_names()
            .filter(|name| !state.scalar_functions().contains_key(*name));
        scalars
            .chain(aggregates)
            .chain(windows)
            .chain(translated.map(|name| (name.to_owned(), "translated")))
            .collect()
    }
}

fn optimize(state: &SessionState, plan: &LogicalPlan) -> Result<LogicalPlan, Error> {
    Ok(short_circuits::in_conditions(state.optimize(plan)?)?)
}

/// A plan that can be executed many times, each time with the rows that its tables have then.
pub(crate) struct PreparedPlan {
    plan: LogicalPlan,
    session: SessionContext,
    task: Arc<TaskContext>,
    /// `None` if the plan calls a function such as `now()` or `window_start()`, which the optimiser replaces by
    /// its present value.
    optimized_in: Option<SessionState>,
}

impl PreparedPlan {
    /// Returns the columns of the result, whose types are settled only by the analyser.
    pub(crate) fn schema(&self) -> Result<SchemaRef, Error> {
        if self.optimized_in.is_some() {
            return Ok(Arc::clone(self.plan.schema().inner()));
        }
        let (state, plan) = (self.session.state(), self.plan.clone());
        let analysed =
            state
                .analyzer()
                .execute_and_check(plan, state.config_options(), |_, _| {})?;
        Ok(Arc::clone(analysed.schema().inner()))
    }

    pub(crate) async fn execute(&self) -> Result<SendableRecordBatchStream, Error> {
        let present;
        let (state, plan) = if let Some(state) = &self.optimized_in {
            (state, Cow::Borrowed(&self.plan))
        } else {
            present = self.session.state();
            (&present, Cow::Owned(optimize(&present, &self.plan)?))
        };
        let physical = state
            .query_planner()
            .create_physical_plan(&plan, state)
            .await?;
        Ok(execute_stream(
            with_cancellable_joins(physical)?,
            Arc::clone(&self.task),
        )?)
    }
}

/// Lets each join yield to the runtime, because it may make rows for hours without reading its inputs.
fn with_cancellable_joins(plan: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>, Error> {
    let wrapped = plan.transform_up(|node| {
        Ok(match node.name().contains("Join") {
            true => Transformed::yes(Arc::new(CooperativeExec::new(node)) as _),
            false => Transformed::no(node),
        })
    })?;
    Ok(wrapped.data)
}

/// Makes a result fit for any output: `leading` columns come first, names are short and unique,
/// and JSON is text.
pub(crate) fn for_output(plan: LogicalPlan, leading: Vec<Expr>) -> Result<LogicalPlan, Error> {
    if matches!(
        plan,
        LogicalPlan::Explain(_) | LogicalPlan::Analyze(_) | LogicalPlan::DescribeTable(_)
    ) {
        return Ok(plan);
    }
    let schema = Arc::clone(plan.schema());
    let short_names = short_names(&plan)?;
    let names: Vec<String> = schema
        .fields()
        .iter()
        .map(|field| {
            short_names
                .get(field.name())
                .unwrap_or_else(|| field.name())
                .clone()
        })
        .collect();
    let taken: HashSet<&String> = names.iter().collect();
    let mut columns = leading;
    columns.retain(|column| !taken.contains(&column.name_for_alias().unwrap_or_default()));
    let mut used = HashSet::new();
    for ((column, field), wanted) in schema
        .columns()
        .into_iter()
        .zip(schema.fields())
        .zip(&names)
    {
        let (mut name, mut number) = (wanted.clone(), 1);
        while (number > 1 && taken.contains(&name)) || !used.insert(name.clone()) {
            number += 1;
            name = format!("{wanted}_{number}");
        }
        let (value, mark) = match field.data_type() {
            &JSON => (
                cast(Expr::Column(column), DataType::Utf8),
                Some(JSON_MARK.1),
            ),
            union if *union == *JSON_UNION_DATA_TYPE => {
                (json_union_to_text(Expr::Column(column)), None)
            }
            _ => (Expr::Column(column), None),
        };
        let metadata =
            mark.map(|value| BTreeMap::from([(JSON_MARK.0.to_owned(), value.to_owned())]).into());
        columns.push(value.alias_with_metadata(name, metadata));
    }
    Ok(LogicalPlanBuilder::from(plan).project(columns)?.build()?)
}

/// Maps `DataFusion`'s name of each struct field in a plan to the field's own: `views.geo[country]` to `country`.
fn short_names(plan: &LogicalPlan) -> Result<HashMap<String, String>, Error> {
    let mut names = HashMap::new();
    expressions::for_each(plan, |part| {
        if let Expr::ScalarFunction(call) = part
            && matches!(call.name(), "get_field" | "json_member")
            && let Some(Expr::Literal(field, _)) = call.args.last()
            && let Some(Some(field)) = field.try_as_str()
        {
            names.insert(part.schema_name().to_string(), field.to_owned());
        }
    })?;
    Ok(names)
}
