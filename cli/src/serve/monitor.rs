//! `spanlog serve --http`: looks at the store periodically, and publishes what it sees.

use std::fmt::Write;
use std::net::{SocketAddr, TcpListener};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use spanlog_args::escape::visible;
use spanlog_args::failure::{Failure, Outcome};

use super::exposition::exposition;
use super::http::{Documents, Site};
use crate::growth::Growth;
use crate::health::Health;
use crate::map;
use crate::status::Watchdog;

/// The pause after a look is this many times as long as the look, so that a large store is not
/// kept busy with reports.
const PAUSE_FACTOR: u32 = 10;
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(15);

struct Monitor {
    watchdog: Watchdog,
    site: Site,
    growth: Growth,
    started: Instant,
    /// The titles of the problems that were logged.
    logged: Vec<String>,
}

/// Serves the state of a store until the process ends. Returns the address that it listens on.
pub fn start(address: SocketAddr, watchdog: Watchdog) -> Outcome<SocketAddr> {
    let failure = |error| Failure::other(&format!("listen on {address}"), &error);
    let listener = TcpListener::bind(address).map_err(failure)?;
    let bound = listener.local_addr().map_err(failure)?;
    let site = Site::default();
    let mut monitor = Monitor {
        watchdog,
        site: site.clone(),
        growth: Growth::default(),
        started: Instant::now(),
        logged: Vec::new(),
    };
    // Requests wait for the first look, instead of getting a false alarm.
    let mut pause = monitor.update();
    site.serve(listener).map_err(failure)?;
    let repeat = move || {
        let _guard = ExitOnPanic;
        loop {
            sleep(pause);
            pause = monitor.update();
        }
    };
    thread::Builder::new().name("monitor".into()).spawn(repeat).map_err(failure)?;
    Ok(bound)
}

/// Without its monitor, the server would report the last state forever. Its absence is noticed.
struct ExitOnPanic;

impl Drop for ExitOnPanic {
    fn drop(&mut self) {
        std::process::exit(1);
    }
}

impl Monitor {
    /// Publishes the current state. Returns the pause before the next call.
    fn update(&mut self) -> Duration {
        let start = Instant::now();
        let status = self.watchdog.look();
        let health = Health::of(&status);
        if let Ok(reports) = &status.reports {
            self.growth.observe(self.started.elapsed(), reports);
        }
        self.site.publish(Documents {
            page: map::page(&status, &health, Some(self.growth.trend())),
            metrics: exposition(&status, &health),
            health: health_text(&health),
            is_healthy: health.is_healthy(),
        });
        self.log_changes(&health);
        (start.elapsed() * PAUSE_FACTOR).clamp(MIN_PAUSE, MAX_PAUSE)
    }

    fn log_changes(&mut self, health: &Health) {
        let titles: Vec<_> = health.problems.iter().map(|problem| problem.title.clone()).collect();
        for problem in health.problems.iter().filter(|new| !self.logged.contains(&new.title)) {
            log::warn!("{}", problem.line());
        }
        for title in self.logged.iter().filter(|old| !titles.contains(old)) {
            log::info!("no longer true: {title}");
        }
        self.logged = titles;
    }
}

/// Returns the verdict, and a line for each problem that begins with its kind.
fn health_text(health: &Health) -> String {
    let mut text = health.summary() + "\n";
    for problem in &health.problems {
        let _ = writeln!(text, "{}: {}", problem.kind.name(), visible(&problem.line()));
    }
    text
}
