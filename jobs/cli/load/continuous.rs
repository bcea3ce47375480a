//! `logferry load --every`: its flags, its output and its server.

use std::path::PathBuf;
use std::sync::Arc;

use broker_server::{Admin, AdminHosts, MirrorReport, Pages};
use clap::Args;
use loader_job::{
    ContinuousLoad, Job, JobProgress, LoadHealth, LoadListener, LoadOptions, LoadReport,
    MaintenanceReport, Period, Report,
};
use loader_pipeline::dataset::StepProgress;
use loader_pipeline::scan::progress::Progress;

use super::{print, standby};
use crate::cli::broker::broker_failure;
use crate::cli::export::print_exported;
use crate::cli::job_bar::{print_maintained, unusual_events};
use crate::failure::{Failure, Outcome};
use crate::shutdown;
use crate::supervisor::Supervisor;

#[derive(Debug, Args)]
pub(super) struct ContinuousFlags {
    /// Load again at this interval, such as 10s, until SIGTERM, and maintain the job's Iceberg tables between loads.
    #[arg(long, value_name = "PERIOD", conflicts_with_all = ["skip", "accept_gap", "accept_cluster", "accept_table", "continue_at", "plan_only", "dry_run", "on"])]
    pub(super) every: Option<Period>,
    /// With --every: serve /metrics, /healthz and /readyz at this address.
    #[arg(long, value_name = "HOST:PORT", requires = "every")]
    listen: Option<String>,
    /// With --listen: a further host name that requests to that address may use. May be repeated.
    #[arg(long, value_name = "NAME", requires = "listen")]
    host: Vec<String>,
    /// With --every: override `health.max_age` [default: three intervals, and at least 5m].
    #[arg(long, value_name = "PERIOD", requires = "every")]
    max_age: Option<Period>,
    /// With --every: wait while another process with this flag loads the job.
    #[arg(long, requires = "every")]
    standby: bool,
}

impl ContinuousFlags {
    pub(super) async fn run(
        &self,
        file: PathBuf,
        options: LoadOptions,
        every: Period,
        json: bool,
    ) -> Outcome {
        shutdown::outlive_hangups()?;
        let load = ContinuousLoad::new(
            file.clone(),
            options.clone(),
            every,
            self.max_age,
            Arc::new(TurnPrinter { json }),
        )?;
        let health = load.health();
        health.set_active(!self.standby);
        let _server = match &self.listen {
            Some(listen) => {
                let hosts = AdminHosts::new(
                    "--host",
                    self.host.iter().chain([listen]).map(String::as_str),
                );
                let bound = Admin::bind_for(
                    "--listen",
                    listen,
                    hosts,
                    Arc::new(LoadPages(load.health())),
                )
                .await;
                Some(bound.map_err(broker_failure)?)
            }
            None => None,
        };
        Supervisor::from_environment()?.tell("READY=1");
        let election = async {
            if self.standby {
                Box::pin(standby::run(&file, &options, &health)).await;
            }
            Ok(())
        };
        tokio::try_join!(load.run(), election).map(|_| None)
    }
}

#[derive(Debug)]
struct TurnPrinter {
    json: bool,
}

impl StepProgress for TurnPrinter {}

impl JobProgress for TurnPrinter {
    fn of_load(&self, location: &str, _datasets: usize) -> Arc<dyn Progress> {
        unusual_events(location)
    }

    fn maintained(&self, location: &str, report: &MaintenanceReport) {
        if !self.json {
            print_maintained(location, report);
        }
    }

    fn exported(&self, report: &loader_job::ExportReport) {
        if !self.json {
            drop(print_exported(report));
        }
    }
}

impl LoadListener for TurnPrinter {
    fn loaded(&self, job: &Job, report: &Report<LoadReport>) {
        // Each report is one line of JSON, and a closed output does not end the service.
        let mut report = report.clone();
        report.is_one_of_several = true;
        drop(print::print_report(job, &report, self.json));
    }

    fn failed(&self, failure: &Failure) {
        failure.print();
    }
}

struct LoadPages(Arc<LoadHealth>);

impl Pages for LoadPages {
    fn reasons(&self) -> Vec<String> {
        self.0.problems()
    }

    fn metrics(&self) -> impl Future<Output = Option<String>> + Send {
        std::future::ready(Some(self.0.metrics()))
    }

    fn mirrors(&self) -> Option<Vec<MirrorReport>> {
        Some(Vec::new())
    }
}
