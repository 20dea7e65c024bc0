//! Tests the startup, restarts and cleanup of servers.
#![allow(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::{
    env, fs,
    io::{self, BufRead as _, BufReader},
    mem,
    os::unix::process::CommandExt as _,
    path::Path,
    process::{self, Command, Stdio},
    thread,
};

#[cfg(feature = "tls")]
use leasehold_test_servers::secured::{SecuredSentinel, secured};
use leasehold_test_servers::{RedisServer, cluster::Cluster, until};

const AOF: [&str; 4] = ["--appendonly", "yes", "--appendfsync", "always"];

/// Is set in a subprocess that starts servers and never drops them.
const IS_SUBPROCESS: &str = "LEASEHOLD_LEAK_SERVERS";

/// Returns the PID and the parent's PID of every process that is not a zombie.
fn processes() -> Vec<(String, String)> {
    let arguments = ["-A", "-o", "pid=", "-o", "ppid=", "-o", "stat="];
    let output = Command::new("ps").args(arguments).output().unwrap();

    let parse = |line: &str| {
        let fields: Vec<_> = line.split_whitespace().collect();
        (!fields[2].starts_with('Z')).then(|| (fields[0].to_owned(), fields[1].to_owned()))
    };
    String::from_utf8(output.stdout).unwrap().lines().filter_map(parse).collect()
}

/// Returns `root` and the PIDs of all its descendants.
fn process_tree(root: String) -> Vec<String> {
    let mut others = processes();
    let mut tree = vec![root];
    while let Some(index) = others.iter().position(|(_, parent)| tree.contains(parent)) {
        tree.push(others.swap_remove(index).0);
    }
    tree
}

fn wait_for_exit(pids: &[String]) {
    until(&format!("{pids:?} exit"), || processes().iter().all(|(pid, _)| !pids.contains(pid)));
}

/// Starts a server with a child process, which takes a minute to write a snapshot.
fn start_saving_server() -> RedisServer {
    let server = RedisServer::start_with(&["--rdb-key-save-delay", "60000000"]);
    server.command(&["SET", "key", "value"]);
    server.command(&["BGSAVE"]);
    server
}

/// Starts every kind of Redis server, and returns when stdin is closed.
#[expect(clippy::print_stdout, reason = "the parent process waits for this line")]
fn leak_servers() {
    let paused = RedisServer::start();
    paused.pause();
    let mut restarted = RedisServer::start();
    restarted.restart_empty();

    #[cfg(feature = "tls")]
    mem::forget((secured(), SecuredSentinel::start(restarted.listen(), "secret", None)));
    mem::forget((paused, restarted, start_saving_server(), Cluster::start(1, false)));

    println!("servers started");
    io::read_to_string(io::stdin()).unwrap();
}

#[test]
fn servers_and_files_do_not_outlive_the_process() {
    if env::var_os(IS_SUBPROCESS).is_some() {
        return leak_servers();
    }

    for signal in [None, Some("-INT"), Some("-KILL")] {
        let temp_dir = env::temp_dir().join(format!("lh-leaks-{}", process::id()));
        fs::create_dir(&temp_dir).unwrap();
        let mut child = Command::new(env::current_exe().unwrap())
            .args(["--exact", "servers_and_files_do_not_outlive_the_process", "--nocapture"])
            .env(IS_SUBPROCESS, "1")
            .env("TMPDIR", &temp_dir)
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();

        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap().ends_with("servers started")));
        let pids = process_tree(child.id().to_string());
        assert!(pids.len() > 5, "{pids:?}");

        if let Some(signal) = signal {
            let group = format!("-{}", child.id());
            assert!(Command::new("kill").args([signal, "--", &group]).status().unwrap().success());
        }
        child.wait().unwrap();

        wait_for_exit(&pids);
        fs::remove_dir(&temp_dir).expect("no file is left");
    }
}

#[test]
fn drop_cleans_up_only_its_own_processes_and_files() {
    let other = RedisServer::start();
    let server = start_saving_server();
    let socket = server.socket();
    let pids = process_tree(server.pid());
    assert_eq!(pids.len(), 2);

    server.pause();
    drop(server);

    wait_for_exit(&pids);
    assert!(!socket.parent().unwrap().exists());
    assert_eq!(other.command(&["PING"]).text(), "PONG");
}

/// Repeats `action` while other threads start short-lived child processes.
fn repeat_while_spawning(mut action: impl FnMut()) {
    let spawn_children = || {
        for _ in 0..100 {
            let children = [(); 4].map(|()| Command::new("true").spawn().unwrap());
            for mut child in children {
                child.wait().unwrap();
            }
        }
    };

    thread::scope(|scope| {
        let threads = [(); 4].map(|()| scope.spawn(spawn_children));
        while threads.iter().any(|thread| !thread.is_finished()) {
            action();
        }
    });
}

/// A thread blocks signals while it spawns, so SIGCHLD then interrupts another thread.
#[test]
fn command_succeeds_while_other_threads_spawn() {
    let server = RedisServer::start();

    let mut count = 0;
    repeat_while_spawning(|| {
        count += 1;
        assert_eq!(server.command(&["INCR", "counter"]).int(), count);
    });
}

#[test]
fn start_again_replaces_a_running_server() {
    let mut server = RedisServer::start();
    let old_pid = server.pid();

    server.start_again();

    wait_for_exit(&[old_pid]);
    assert_eq!(server.info("server", "process_id"), Some(server.pid()));
}

#[test]
#[should_panic(expected = "maxmemroy")]
fn start_with_reports_an_invalid_option() {
    RedisServer::start_with(&["--maxmemroy", "10mb"]);
}

#[test]
#[should_panic(expected = "maxmemroy")]
fn start_again_with_reports_an_invalid_option() {
    let mut server = RedisServer::start();
    server.kill();
    server.start_again_with(&["--maxmemroy", "10mb"]);
}

#[cfg(feature = "tls")]
#[test]
#[should_panic(expected = "requirepass two words")]
fn sentinel_reports_an_invalid_setting() {
    let primary = RedisServer::start();
    SecuredSentinel::start(primary.listen(), "two words", None);
}

/// Asserts that a key survives `restart_with_data`, but not `restart_empty`.
fn assert_only_restart_empty_loses_data(options: &[&str]) {
    let keys = |server: &RedisServer| {
        until("the data is loaded", || server.info("persistence", "loading").unwrap() == "0");
        server.names()
    };
    let mut server = RedisServer::start_with(options);

    // The second round shows that persistence still works after an empty restart.
    for key in ["first", "second"] {
        server.command(&["SET", key, "value"]);
        server.restart_with_data();
        assert_eq!(keys(&server), [key], "{options:?}");

        server.restart_empty();
        assert_eq!(keys(&server), [""; 0], "{options:?}");
    }
}

#[test]
fn restart_empty_discards_the_snapshot() {
    assert_only_restart_empty_loses_data(&[]);
    assert_only_restart_empty_loses_data(&["--dbfilename", "unused", "--dbfilename", "snapshot"]);
}

#[test]
fn restart_empty_discards_the_aof() {
    assert_only_restart_empty_loses_data(&AOF);
    assert_only_restart_empty_loses_data(&[&AOF[..], &["--appendfilename", "journal"]].concat());
}

#[test]
fn restart_empty_keeps_unrelated_files_in_a_custom_dir() {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("data-{}", process::id()));
    fs::create_dir_all(&dir).unwrap();
    fs::write(dir.join("notes"), "").unwrap();

    assert_only_restart_empty_loses_data(&[&AOF[..], &["--dir", dir.to_str().unwrap()]].concat());

    assert!(dir.join("notes").exists());
    fs::remove_dir_all(dir).unwrap();
}

#[test]
fn restart_empty_keeps_the_id_of_a_cluster_node() {
    let mut cluster = Cluster::start(1, false);
    let node = &mut cluster.nodes[0];

    node.server.restart_empty();

    assert_eq!(node.server.command(&["CLUSTER", "MYID"]).text(), node.id);
}
