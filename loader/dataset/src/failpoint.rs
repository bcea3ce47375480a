//! Fail-points: named places of the commit protocol where a test kills, stops or fails the process.
//!
//! Without the feature `failpoints` (releases) they compile to nothing. With it they obey the
//! environment variable `FAILPOINTS` of the crate `fail`, e.g.
//! `FAILPOINTS='publish.before=return(kill)'`; actions: `kill` (SIGKILL to ourselves), `stop` (SIGSTOP),
//! anything else panics.
//!
//! No other code of the program depends on the feature, so CI has to compile only this crate without it.

/// Marks a step of the commit protocol by name.
#[macro_export]
macro_rules! failpoint {
    ($name:expr) => {
        $crate::failpoint::reach($name)
    };
}

/// Does nothing, because this build has no fail-points.
#[cfg(not(feature = "failpoints"))]
#[inline]
pub fn reach(_name: &str) {}

/// Performs the fail-point's action, if it has one.
#[cfg(feature = "failpoints")]
pub fn reach(name: &str) {
    fail::eval(name, |action| act(name, action.as_deref()));
}

/// Performs the action configured for a fail-point.
#[cfg(feature = "failpoints")]
#[expect(
    clippy::panic,
    reason = "a misspelt fail-point action must not pass as a test"
)]
fn act(name: &str, action: Option<&str>) {
    use rustix::process::{Pid, Signal, getpid, kill_process};
    let signal = match action {
        Some("kill") => Signal::KILL,
        Some("stop") => Signal::STOP,
        other => panic!("fail-point {name}: unknown action {other:?}"),
    };
    // Linux hands a signal for the pid to the main thread, and this one would run on past its step meanwhile.
    let thread = std::fs::read_link("/proc/thread-self").ok();
    let thread = thread.and_then(|path| Pid::from_raw(path.file_name()?.to_str()?.parse().ok()?));
    if let Err(error) = kill_process(thread.unwrap_or_else(getpid), signal) {
        panic!("fail-point {name}: cannot signal ourselves: {error}");
    }
}

/// Arms the fail-points from the environment, if this build has them; call once at start.
pub fn arm() {
    // The scenario lives as long as the process.
    #[cfg(feature = "failpoints")]
    std::mem::forget(fail::FailScenario::setup());
}
