//! Loads that run for days and years without a person.

mod daily_jobs;
mod day_of_cron;
mod health;
mod many_jobs;
mod monitoring;
mod problems;
pub(crate) mod unattended;
mod year;
