//! Runs jobs that leave processes behind under `flock` and under `leasehold run`, and compares
//! which of them keep the lock.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a test's helper fails by a panic")]

use std::{env, fs};

use crate::support::{CliProcess, Output, TestEnv, free_port, until};

/// Runs until the test removes it.
const WORKER: &str = "echo $$ > worker; while [ -e work ]; do sleep 0.05; done";
const AWAIT_WORKER: &str = "until [ -s worker ]; do sleep 0.05; done";
const STOP_WORKER: &str = "kill -0 $(cat worker) && rm work worker";

/// Who keeps the lock after the job has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KeptBy {
    Neither,
    OnlyFlock,
    Both,
    /// The job has reused the descriptor of `flock` by accident.
    OnlyLeasehold,
}

/// A job for bash, with a home directory of its own.
struct Job {
    env: TestEnv,
    script: String,
    /// Ends what the job has left, and fails if that is not running.
    stop: &'static str,
}

impl Job {
    fn new(script: &str, stop: &'static str) -> Self {
        let env = TestEnv::new();
        fs::write(env.file("job"), format!("set -e\n{script}")).unwrap();
        Self { env, script: script.to_owned(), stop }
    }

    /// A job that starts `sh work`.
    fn with_worker(script: &str) -> Self {
        Self::new(&format!("{script}\n{AWAIT_WORKER}"), STOP_WORKER)
    }

    fn spawn(&self, line: &str) -> CliProcess {
        let home = "export HOME=$PWD GNUPGHOME=$PWD; unset XDG_CONFIG_HOME TMUX";
        self.env.spawn_script(false, &format!("{home}; {line}"))
    }

    fn expect_success(&self, line: &str) -> Output {
        let output = self.spawn(line).wait();
        assert_eq!(output.status, 0, "`{line}` for `{}`: {output:?}", self.script);
        output
    }

    fn assert_kept_by(&self, expected: KeptBy) {
        self.assert_flock_keeps(matches!(expected, KeptBy::OnlyFlock | KeptBy::Both));
        self.assert_run_keeps(matches!(expected, KeptBy::OnlyLeasehold | KeptBy::Both));
    }

    fn assert_flock_keeps(&self, keeps: bool) {
        let is_free = || self.spawn("flock -n lock true").wait().status == 0;
        fs::write(self.env.file("work"), WORKER).unwrap();
        self.expect_success("flock lock bash job");

        if keeps {
            assert!(!is_free(), "flock is free after `{}`", self.script);
        } else {
            until(&format!("flock is free after `{}`", self.script), is_free);
        }

        self.expect_success(self.stop);
        until("flock is free at the end", is_free);
    }

    fn assert_run_keeps(&self, keeps: bool) {
        let is_free = || self.env.run(&["run", "-n", "k", "true"]).status == 0;
        fs::write(self.env.file("work"), WORKER).unwrap();
        let run = self.spawn("$L run --verbose k bash job");

        let awaited = if keeps { "`k` stays locked" } else { "held `k` for" };
        until(&format!("{awaited}, after `{}`", self.script), || run.stderr().contains(awaited));
        assert_eq!(is_free(), !keeps, "{}", self.script);

        self.expect_success(self.stop);
        let output = run.wait();
        assert_eq!((output.status, is_free()), (0, true), "{}: {output:?}", self.script);
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        // After a failed assertion, an agent would run forever.
        if std::thread::panicking() {
            self.spawn(self.stop).wait();
        }
    }
}

#[test]
fn background_steps_keep_the_lock_as_with_flock() {
    for script in [
        "sh work &",
        "nohup sh work &",
        "sh work | cat &",
        "timeout 60 sh work &",
        "(sh work &)",
        "[ -e /proc/$$/fd/13 ] && exec 50>&13 13>&-; sh work &",
        // A watchdog that is killed leaves its `sleep`.
        "(sh work; kill $$) & until [ -s worker ]; do sleep 0.05; done; kill $!",
        // The daemon keeps the input of `tee` open, and `tee` is a step.
        "exec > >(tee log); setsid sh work &",
        "$L run -o inner -c 'sh work &'",
    ] {
        Job::with_worker(script).assert_kept_by(KeptBy::Both);
    }
}

#[test]
fn step_keeps_the_lock_if_the_script_uses_low_descriptors() {
    let script = "exec 3>&1 4>&1 5>&1 6>&1 7>&1 8>&1 9>&1 10>&1 11>&1; sh work &";
    Job::with_worker(script).assert_kept_by(KeptBy::OnlyLeasehold);
}

#[test]
fn daemon_and_process_without_descriptors_free_the_lock() {
    let closing = "(for fd in {3..64}; do exec {fd}>&-; done; exec sh work) &";

    Job::with_worker("setsid sh work &").assert_kept_by(KeptBy::OnlyFlock);
    Job::with_worker(closing).assert_kept_by(KeptBy::Neither);
    Job::new("exec > >(tee log); echo done", "true").assert_kept_by(KeptBy::Neither);

    // The copy that the daemon has does not make the other process a step.
    let both = format!("setsid sh work & {AWAIT_WORKER}; rm worker; {closing}");
    Job::with_worker(&both).assert_kept_by(KeptBy::OnlyFlock);
}

#[test]
fn command_gets_the_callers_descriptors_and_one_more_for_each_run() {
    let env = TestEnv::new();
    // `find` lists the descriptors of its parent, which `; true` keeps from replacing itself.
    fs::write(env.file("list"), "find /proc/$$/fd -type l -printf '%f %l\\n'; true").unwrap();
    let descriptors = |prefix: &str| -> Vec<String> {
        // The descriptors 3 to 9 make the executor's own ones begin at 10.
        let line = "exec 3> own 4>&3 5>&3 6>&3 7>&3 8>&3 9>&3 13>&3";
        let output = env.spawn_script(false, &format!("{line}; {prefix} bash list")).wait();
        assert_eq!((output.status, &*output.stderr), (0, ""));
        output.stdout.lines().skip(3).map(str::to_owned).collect()
    };
    let own = descriptors("");
    assert!(own.iter().any(|line| line.starts_with("13 ")), "{own:?}");

    for (prefix, added) in [
        ("$L run k", &["14"][..]),
        ("$L run k $L run inner", &["14", "15"]),
        ("$L run -o k", &[]),
        ("$L run --wait-for-all k", &[]),
        ("$L elect k", &[]),
    ] {
        let (kept, new): (Vec<_>, Vec<_>) =
            descriptors(prefix).into_iter().partition(|line| own.contains(line));
        let numbers: Vec<_> = new.iter().filter_map(|line| line.split(' ').next()).collect();
        assert_eq!((&kept, &*numbers), (&own, added), "{prefix}");
    }
}

mod real_programs {
    use super::*;

    #[test]
    #[ignore = "needs Python and Node.js: ./test flock"]
    fn child_of_an_interpreter_frees_the_lock() {
        let python = r#"python3 -c 'import subprocess; subprocess.Popen(["sh", "work"])'"#;
        let node = r#"node -e 'child_process.spawn("sh", ["work"], {stdio: "ignore"}).unref()'"#;

        for script in [python, node, &format!("$L run a $L run b {node}")] {
            Job::with_worker(script).assert_kept_by(KeptBy::Neither);
        }
    }

    #[test]
    #[ignore = "needs Python and Node.js: ./test flock"]
    fn interpreter_in_the_background_keeps_the_lock() {
        let python = r#"python3 -c 'import subprocess; subprocess.run(["sh", "work"])' &"#;
        let node = r#"node -e 'child_process.spawnSync("sh", ["work"])' &"#;

        for script in [python, node] {
            Job::with_worker(script).assert_kept_by(KeptBy::Both);
        }
    }

    #[test]
    #[ignore = "needs GnuPG, OpenSSH and tmux: ./test flock"]
    fn agents_and_tmux_free_the_lock() {
        let gpg = "echo data | gpg --batch --passphrase x --symmetric > backup.gpg";
        let stop_gpg = "gpg-connect-agent --no-autostart killagent /bye | grep OK";
        Job::new(gpg, stop_gpg).assert_kept_by(KeptBy::Neither);

        Job::new("ssh-agent -s > agent", ". ./agent; ssh-agent -k")
            .assert_kept_by(KeptBy::OnlyFlock);
        Job::new("tmux -S socket new -d 'sleep 60'", "tmux -S socket kill-server")
            .assert_kept_by(KeptBy::OnlyFlock);
    }

    #[test]
    #[ignore = "needs Git: ./test flock"]
    fn credential_cache_of_git_keeps_the_lock() {
        let store = "printf 'url=https://example.invalid\\nusername=u\\npassword=p\\n' |
            git credential-cache --socket $PWD/cache/socket store";
        let stop = "[ -S cache/socket ] && git credential-cache --socket $PWD/cache/socket exit";
        Job::new(store, stop).assert_kept_by(KeptBy::Both);
    }

    /// Starts an SSH server on the loopback interface, and writes the client's file `config`.
    fn start_sshd(job: &Job) -> CliProcess {
        let port = free_port();
        let key = job.env.file("key").display().to_string();
        job.expect_success("ssh-keygen -q -t ed25519 -N '' -f key");

        let server = format!(
            "ListenAddress 127.0.0.1:{port}\nHostKey {key}\nAuthorizedKeysFile {key}.pub
            AuthenticationMethods publickey\nPermitOpen 127.0.0.1:{port}\nStrictModes no
            PidFile none\n"
        );
        fs::write(job.env.file("sshd_config"), server).unwrap();
        let client = format!(
            "HostName 127.0.0.1\nPort {port}\nIdentityFile {key}\nIdentityAgent none\nBatchMode yes
            UserKnownHostsFile /dev/null\nStrictHostKeyChecking no
            Host target\nControlMaster auto\nControlPath master\nControlPersist 60\n"
        );
        fs::write(job.env.file("config"), client).unwrap();

        let program = env::var("LEASEHOLD_SSHD").unwrap_or_else(|_| "/usr/sbin/sshd".to_owned());
        let sshd = job.env.spawn_program(&program, &["-De", "-f", "sshd_config"], |_| {});
        until("sshd has started", || sshd.stderr().contains('\n'));
        assert!(sshd.stderr().contains("listening"), "{}", sshd.stderr());
        sshd
    }

    #[test]
    #[ignore = "needs an OpenSSH server: ./test flock"]
    fn ssh_control_master_frees_the_lock() {
        for script in ["ssh -F config target true", "ssh -F config -J jump target true"] {
            let job = Job::new(script, "ssh -F config -O exit target");
            let _sshd = start_sshd(&job);
            job.assert_kept_by(KeptBy::Neither);
        }
    }
}
