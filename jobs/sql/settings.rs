//! Turns the arguments into the engine's settings.

use loader_job::failure::Failure;
use loader_sql::{Destination, FollowSettings, IdlePolicy, Settings, Start, Window};
use logferry_common::sql::{Sources, Sql, StartArgument};

pub(crate) fn engine(arguments: &Sql, sources: Sources) -> Settings {
    let mut settings = Settings::new(sources.client, sources.registry);
    settings.records = sources.records;
    (settings.format, settings.jobs) = (sources.format, sources.jobs);
    settings.reads_tails = !arguments.no_tail;
    (settings.memory, settings.threads) = (arguments.memory, arguments.threads);
    settings.parameters = arguments.param.iter().cloned().collect();
    settings.files = arguments.table.iter().cloned().collect();
    settings.returns_typed_times = arguments.typed_times;
    settings.keeps_nanoseconds = arguments.lossless;
    settings.shows_tombstones = arguments.tombstones;
    settings.time_zone.clone_from(&arguments.time_zone);
    settings.spill_dir.clone_from(&arguments.spill_dir);
    settings
}

/// Returns `None` for a statement that runs once.
pub(crate) fn follow(arguments: &Sql) -> Result<Option<FollowSettings>, Failure> {
    let start = arguments.start()?;
    if !arguments.follow && arguments.window.is_none() {
        return Ok(None);
    }
    let mut settings = FollowSettings::default();
    settings.start = match start {
        StartArgument::Latest => Start::Latest,
        StartArgument::Time(time) => Start::Time(time),
        _ => Start::Earliest,
    };
    settings.partitions = arguments.partition.iter().copied().collect();
    settings.refresh = arguments.refresh.unwrap_or(settings.refresh);
    settings.once = arguments.once;
    settings.window = arguments.window.map(|size| {
        let mut window = Window::new(size);
        window.hop = arguments.hop.unwrap_or(size);
        window.grace = arguments.grace.unwrap_or(window.grace);
        window.runs_if_empty = arguments.empty_windows;
        window.within = arguments.within;
        window.event_time.clone_from(&arguments.time);
        window.max_future = arguments.max_future.unwrap_or(window.max_future);
        window.max_lead = arguments.max_lead;
        window.idle = arguments.idle.as_deref().map(|policy| match policy {
            "clock" => IdlePolicy::Clock,
            _ => IdlePolicy::Wait,
        });
        window
    });
    Ok(Some(settings))
}

pub(crate) fn destination(arguments: &Sql) -> Option<Destination> {
    let mut destination = Destination::new(arguments.into.clone()?);
    destination.late_topic.clone_from(&arguments.late);
    if let Some(name) = &arguments.name {
        destination.name.clone_from(name);
    }
    Some(destination)
}
