//! Runs the cron lines, the systemd unit and the self-locking script of `docs/cli.md` as they are
//! written, on Redis and PostgreSQL, with hosts that are killed, cut off, slow or late.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a test's helper fails by a panic")]

use std::{
    env, fs,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use leasehold_test_servers::{PostgresServer, Relay};
use rustix::process::Signal;

use crate::{
    postgres::use_postgres,
    support::{CliProcess, Output, TestEnv, signal, until},
};

const MANUAL: &str = include_str!("../../../docs/cli.md");

const TTL: Duration = Duration::from_secs(4);

/// Records its run, and takes for as long as `busy` exists.
const REPORT: &str = "echo ran >> runs; while [ -e busy ]; do sleep 0.1; done";

/// A main process and a worker, which share a file lock that reveals a second leader. The worker
/// takes a moment to exit after SIGTERM.
const SCHEDULER: &str = "exec 9> leads; flock -n 9 || echo $HOST >> overlaps
    trap 'exit 1' USR1
    (trap 'sleep 0.3; echo >> drained; exit' TERM
        echo $HOST $$ >> leaders; while [ -e leads ]; do sleep 0.1; done) &
    wait";

/// Hosts that share a server and a working directory.
struct Fleet<'a> {
    env: TestEnv,
    /// A server, and this fleet's database on it. Without one, the locks are on Redis.
    postgres: Option<(&'a PostgresServer, String)>,
}

/// A process, and its host's link to the server.
struct Host {
    process: CliProcess,
    link: Relay,
}

impl<'a> Fleet<'a> {
    fn new(postgres: Option<&'a PostgresServer>) -> Self {
        static DATABASES: AtomicUsize = AtomicUsize::new(0);
        let postgres = postgres.map(|server| {
            let database = format!("fleet_{}", DATABASES.fetch_add(1, Relaxed));
            server.sql(&format!("CREATE DATABASE {database}"));
            (server, database)
        });

        let fleet = Self { env: TestEnv::new(), postgres };
        fleet.install("report.sh", REPORT);
        fleet.install("scheduler", SCHEDULER);
        assert_eq!(fleet.status("leasehold run first true"), 0);
        fleet
    }

    fn install(&self, name: &str, script: &str) {
        // Another thread's child could inherit a file that this process writes, and make it busy.
        fs::write(self.env.file("source"), format!("#!/bin/sh\n{script}\n")).unwrap();
        assert_eq!(self.env.spawn_script(false, &format!("cp source {name}")).wait().status, 0);
        fs::set_permissions(self.env.file(name), fs::Permissions::from_mode(0o755)).unwrap();
    }

    fn link(&self) -> Relay {
        match &self.postgres {
            Some((server, database)) => Relay::to_postgres(server, database),
            None => Relay::to(&self.env.server),
        }
    }

    fn start(&self, line: &str) -> Host {
        self.start_behind(self.link(), line)
    }

    /// Starts a line of the manual, with its paths and its server replaced.
    fn start_behind(&self, link: Relay, line: &str) -> Host {
        let line = line.replace("/opt/", "./").replace("/usr/local/bin/", "");
        let programs = Path::new(env!("CARGO_BIN_EXE_leasehold")).parent().unwrap();
        let path = format!("{}:{}", programs.display(), env::var("PATH").unwrap());

        let process = self.env.spawn_program("bash", &["-c", &line], |command| {
            command.env("PATH", path).env("LEASEHOLD_TTL", TTL.as_secs().to_string());
            command.env("LEASEHOLD_REDIS_URL", link.url());
            if self.postgres.is_some() {
                use_postgres(&link.url())(command);
            }
        });
        Host { process, link }
    }

    /// Starts a host whose link is down, and waits until it tries to connect.
    fn start_cut_off(&self, line: &str) -> Host {
        let link = self.link();
        link.partition();
        let host = self.start_behind(link, line);
        until("the host is connecting", || host.link.connections() > 0);
        host
    }

    /// Starts a host, and waits until its job is running. The job does not end by itself.
    fn start_busy(&self, line: &str) -> Host {
        fs::write(self.env.file("busy"), "").unwrap();
        let host = self.start(line);
        self.env.wait_for_line("runs");
        host
    }

    fn status(&self, line: &str) -> i32 {
        self.start(line).status()
    }

    fn count(&self, file: &str) -> usize {
        self.env.read(file).lines().count()
    }

    /// Asserts that a host that starts after the TTL skips the job, unless the key is revoked.
    fn assert_only_revoke_repeats(&self, line: &str) {
        self.env.sleep(TTL + Duration::from_secs(1));
        fs::remove_file(self.env.file("busy")).unwrap();
        assert_eq!((self.status(line), self.count("runs")), (75, 1));

        let revoked = self.start("leasehold revoke report").wait();
        assert_eq!(revoked.status, 0, "{revoked:?}");
        assert_eq!((self.status(line), self.count("runs")), (0, 2));
    }
}

impl Host {
    fn wait(self) -> Output {
        self.process.wait()
    }

    fn status(self) -> i32 {
        self.wait().status
    }
}

/// Runs `scenario` with each of these lines on both servers, all at the same time.
///
/// Scenarios take turns. Together they start so many processes that, on two cores, the servers and
/// relays can get no CPU time for seconds.
fn with_each(lines: &[&str], scenario: impl Fn(&mut Fleet<'_>, &str) + Sync) {
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);

    let postgres = PostgresServer::start();
    thread::scope(|scope| {
        for (name, server) in [("Redis", None), ("PostgreSQL", Some(&postgres))] {
            for line in lines {
                let scenario = &scenario;
                let thread = thread::Builder::new().name(format!("{name}: {line}"));
                thread
                    .spawn_scoped(scope, move || scenario(&mut Fleet::new(server), line))
                    .unwrap();
            }
        }
    });
}

fn manual_lines(prefix: &str) -> Vec<&'static str> {
    let lines: Vec<_> = MANUAL.lines().filter_map(|line| line.strip_prefix(prefix)).collect();
    assert!(!lines.is_empty(), "no line of the manual starts with `{prefix}`");
    lines
}

fn with_each_cron_line(scenario: impl Fn(&mut Fleet<'_>, &str) + Sync) {
    with_each(&manual_lines("0 3 * * *  "), scenario);
}

#[test]
fn cron_job_runs_once_among_healthy_slow_and_late_hosts() {
    with_each_cron_line(|fleet, line| {
        let slow_link = fleet.link();
        slow_link.delay(Duration::from_millis(100));
        let hosts = [fleet.start_behind(slow_link, line), fleet.start(line), fleet.start(line)];

        let mut statuses = hosts.map(Host::status);
        statuses.sort_unstable();
        assert_eq!(statuses, [0, 75, 75]);
        assert_eq!((fleet.status(line), fleet.count("runs")), (75, 1));
    });
}

#[test]
fn cron_job_runs_once_if_hosts_fail_before_their_grant() {
    with_each_cron_line(|fleet, line| {
        let killed = fleet.start_cut_off(line);
        let cut_off = fleet.start_cut_off(line);
        killed.process.signal_group(Signal::KILL);
        assert_eq!(fleet.status(line), 0);

        cut_off.link.heal();
        assert_eq!((cut_off.status(), fleet.count("runs")), (75, 1));
    });
}

#[test]
fn cron_job_is_not_repeated_after_its_host_is_killed() {
    with_each_cron_line(|fleet, line| {
        let host = fleet.start_busy(line);

        host.link.partition();
        host.process.signal_group(Signal::KILL);
        fleet.assert_only_revoke_repeats(line);
    });
}

#[test]
fn cron_job_is_not_repeated_after_its_host_is_cut_off() {
    with_each_cron_line(|fleet, line| {
        let Host { process, link } = fleet.start_busy(line);

        link.partition();
        assert_eq!(process.wait().status, 79);
        fleet.assert_only_revoke_repeats(line);
    });
}

/// The slow host starts well into the hold, so it is late by less than the hold.
#[test]
fn cron_job_is_not_repeated_by_a_grant_after_the_hold() {
    with_each_cron_line(|fleet, line| {
        let line = &line.replace("--min-hold 2h", "--min-hold 10s");
        let is_held = || {
            let inspected = fleet.start("leasehold inspect -q report").wait();
            assert!(inspected.status <= 1, "{inspected:?}");
            inspected.status == 0
        };
        assert_eq!(fleet.status(line), 0);

        fleet.env.sleep(Duration::from_secs(3));
        let slow = fleet.start_cut_off(line);
        slow.process.signal_group(Signal::STOP);
        assert!(is_held(), "the slow host must start within the hold");

        fleet.env.sleep(Duration::from_secs(7));
        assert!(!is_held());
        slow.link.heal();
        slow.process.signal_group(Signal::CONT);
        assert_eq!((slow.status(), fleet.count("runs")), (75, 1));

        assert_eq!((fleet.status(line), fleet.count("runs")), (0, 2), "the next period");
    });
}

/// Redis also restarts, and has its quarantine.
#[test]
fn cron_job_runs_once_after_an_outage() {
    with_each_cron_line(|fleet, line| {
        let line = &format!("unset LEASEHOLD_REDIS_QUARANTINE; {line}");
        let hosts = [fleet.start_cut_off(line), fleet.start_cut_off(line)];

        fleet.env.server.restart_empty();
        for host in &hosts {
            host.link.heal();
        }

        let mut statuses = hosts.map(Host::status);
        statuses.sort_unstable();
        assert_eq!((statuses, fleet.count("runs")), ([0, 75], 1));
    });
}

/// This test plays systemd. It restarts a unit that has exited, and stops one by signalling only
/// its main process. It does not kill the rest of a unit, so that `leasehold` must.
#[test]
fn systemd_unit_keeps_exactly_one_leader() {
    assert_eq!(manual_lines("Restart="), ["always"]);
    assert_eq!(manual_lines("KillMode="), ["mixed"]);

    with_each(&manual_lines("ExecStart="), |fleet, line| {
        let start = |host: usize| fleet.start(&format!("HOST={host} exec {line}"));
        let mut leader = start(0);
        fleet.env.wait_for_line("leaders");

        for (term, fault) in ["stop", "crash", "error", "kill", "cut"].into_iter().enumerate() {
            let standby = start(term + 1);
            until("the standby is queued", || {
                let inspect = fleet.start("leasehold inspect scheduler");
                inspect.process.wait().stdout.contains("waits")
            });

            let leaders = fleet.env.read("leaders");
            let main = leaders.split_whitespace().last().unwrap();
            match fault {
                "stop" => leader.process.signal("TERM"),
                "crash" => signal(main, "KILL"),
                "error" => signal(main, "USR1"),
                "kill" => leader.process.signal("KILL"),
                _ => leader.link.partition(),
            }

            until(fault, || fleet.count("leaders") > term + 1);
            let elected = fleet.env.read("leaders").split_off(leaders.len());
            assert!(elected.starts_with(&format!("{} ", term + 1)), "{fault}: {elected}");
            assert_eq!(fleet.env.read("overlaps"), "", "{fault}");
            if fault == "stop" {
                assert_eq!(fleet.count("drained"), 1);
            }
            leader = standby;
        }
    });
}

/// Installs `backup.sh`, which begins with the manual's line and continues with `rest`.
fn fleet_with_self_locking_script(rest: &str) -> Fleet<'static> {
    let line = manual_lines("[ \"${BACKUP_LOCKED")[0];
    let fleet = Fleet::new(None);
    fleet.install("backup.sh", &format!("[ \"${{BACKUP_LOCKED{line}\n{rest}"));
    fleet
}

#[test]
fn self_locking_script_runs_once_whatever_its_path() {
    let fleet = fleet_with_self_locking_script(REPORT);

    let first = fleet.start_busy("./backup.sh");
    assert_eq!(fleet.status("$PWD/backup.sh"), 75);

    fs::remove_file(fleet.env.file("busy")).unwrap();
    assert_eq!(first.status(), 0);
    assert_eq!((fleet.status("$PWD/backup.sh"), fleet.count("runs")), (0, 2));
}

#[test]
fn self_locking_script_takes_the_lock_if_its_own_daemon_starts_it() {
    let daemon = "while [ -e daemon -a ! -e busy ]; do sleep 0.1; done
        ./backup.sh; echo $? > status";
    let fleet = fleet_with_self_locking_script("[ -z \"$1\" ] || setsid -f \"$1\"; echo >> runs");
    fleet.install("daemon", daemon);
    // The daemon uses this host's link too.
    let Host { process, link: _link } = fleet.start("./backup.sh ./daemon");
    assert_eq!(process.wait().status, 0);

    let _holder = fleet.start("exec leasehold run backup -c 'echo > busy; exec sleep 60'");
    assert_eq!((&*fleet.env.wait_for_line("status"), fleet.count("runs")), ("75", 1));
}

#[test]
fn self_locking_script_is_rejected_inside_a_run_of_its_key() {
    let fleet = fleet_with_self_locking_script(REPORT);

    let output = fleet.start("leasehold run -n backup ./backup.sh").wait();
    assert!(output.status == 64 && output.stderr.contains("wait for itself"), "{output:?}");
}

#[test]
fn repeated_unlock_of_a_pipeline_spares_the_next_pipeline() {
    let lock = format!("t={}", manual_lines("t=")[0]);
    let unlock = format!("leasehold revoke deploy{}", manual_lines("leasehold revoke deploy")[0]);

    with_each(&[&lock], |fleet, lock| {
        assert_eq!(fleet.status(lock), 0);
        let next = fleet.start(&format!("mkdir next && cd next && {lock}"));

        assert_eq!((fleet.status(&unlock), next.status()), (0, 0));
        assert_eq!((fleet.status(&unlock), fleet.status("leasehold inspect -q deploy")), (1, 0));

        assert_eq!(fleet.status(&format!("cd next && {unlock}")), 0);
        assert_eq!(fleet.status("leasehold inspect -q deploy"), 1);
    });
}
