//! Three Sentinels that monitor a test's primary.
#![allow(
    clippy::unwrap_used,
    clippy::missing_panics_doc,
    reason = "a test's helper fails by a panic"
)]

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU32, Ordering::Relaxed},
};

use super::{
    Relay,
    resp::{Client, Reply},
    server::{RedisServer, binary, free_port, pause, resume, until},
};

/// The name under which the Sentinels monitor the primary.
pub const NAME: &str = "lease";

/// The Sentinel processes, which are killed on drop.
pub struct Sentinels(Vec<Sentinel>);

struct Sentinel {
    dir: PathBuf,
    port: u16,
    child: Child,
}

impl Sentinels {
    /// Starts Sentinels for the primary at `port`, and waits until they have discovered each other
    /// and the replica.
    pub fn watch(port: u16) -> Self {
        let sentinels = Self((0..3).map(|_| Sentinel::start(port)).collect());
        until("the Sentinels know each other", || {
            sentinels.0.iter().all(|sentinel| {
                let field = sentinel.primary();
                field("num-slaves") == "1" && field("num-other-sentinels") == "2"
            })
        });
        sentinels
    }

    pub fn url(&self) -> String {
        self.url_of(0..3)
    }

    /// Returns a URL that lists only the given Sentinels.
    pub fn url_of(&self, numbers: impl IntoIterator<Item = usize>) -> String {
        let host = |number: usize| format!("127.0.0.1:{}", self.0[number].port);
        let hosts: Vec<_> = numbers.into_iter().map(host).collect();
        format!("redis+sentinel://{}/{NAME}", hosts.join(","))
    }

    /// Returns a URL that lists all Sentinels, with a relay in front of the first.
    pub fn behind_a_relay(&self) -> (String, Relay) {
        let port = self.0[0].port;
        let relay = Relay::to_port(self.0[0].port);
        (self.url().replace(&format!(":{port},"), &format!(":{},", relay.port())), relay)
    }

    /// Sends a command to one Sentinel, and panics on an error reply.
    pub fn command(&self, number: usize, args: &[&str]) {
        let reply = self.0[number].client().call(args).unwrap();
        assert!(!matches!(reply, Reply::Error(_)), "{args:?}: {reply:?}");
    }

    /// Pauses one Sentinel's process.
    pub fn pause(&self, number: usize) {
        pause(&self.0[number].child.id().to_string());
    }

    pub fn resume(&self, number: usize) {
        resume(&self.0[number].child.id().to_string());
    }

    /// Kills one Sentinel, and restarts it with the configuration file that it has written.
    pub fn restart(&mut self, number: usize) {
        let sentinel = &mut self.0[number];
        sentinel.child.kill().unwrap();
        sentinel.child.wait().unwrap();
        sentinel.child = spawn(&sentinel.dir);
    }

    /// Returns the primary's port according to one Sentinel.
    pub fn port_at(&self, number: usize) -> u16 {
        self.0[number].primary()("port").parse().unwrap()
    }

    /// Starts a planned failover.
    pub fn fail_over(&self) {
        let reply = self.0[0].client().call(&["SENTINEL", "FAILOVER", NAME]).unwrap();
        assert_eq!(reply.text(), "OK");
    }

    /// Lowers `down-after-milliseconds` to 500. It starts at the default of 30 s, so that a busy
    /// machine causes no failover.
    pub fn detect_failures_quickly(&self) {
        for sentinel in &self.0 {
            let setting = ["SENTINEL", "SET", NAME, "down-after-milliseconds", "500"];
            assert_eq!(sentinel.client().call(&setting).unwrap().text(), "OK");
        }
    }

    /// Returns how many connections the first Sentinel has accepted so far.
    pub fn connections(&self) -> u64 {
        let stats = self.0[0].client().call(&["INFO", "stats"]).unwrap().text();
        let count = stats.lines().find_map(|line| line.strip_prefix("total_connections_received:"));
        count.unwrap().trim().parse().unwrap()
    }

    /// Whether all Sentinels report the primary at `port`.
    pub fn all_report_primary(&self, port: &str) -> bool {
        self.0.iter().all(|sentinel| sentinel.primary()("port") == port)
    }

    /// Returns the primary's port according to the first Sentinel.
    pub fn port(&self) -> u16 {
        self.port_at(0)
    }
}

impl Sentinel {
    fn start(primary: u16) -> Self {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let number = NUMBER.fetch_add(1, Relaxed);
        let dir = env::temp_dir().join(format!("lh-s-{}-{number}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();

        let port = free_port();
        let file = dir.join("conf");
        let settings = format!(
            "port {port}\nbind 127.0.0.1\nunixsocket {}\nsentinel monitor {NAME} 127.0.0.1 {primary} 2\n\
             sentinel failover-timeout {NAME} 5000\n",
            dir.join("s").display()
        );
        fs::write(&file, settings).unwrap();

        Self { child: spawn(&dir), dir, port }
    }

    fn client(&self) -> Client {
        Client::connect(&self.dir.join("s")).unwrap()
    }

    /// Returns a lookup function for the fields of `SENTINEL MASTER`.
    fn primary(&self) -> impl Fn(&str) -> String {
        let fields = self.client().call(&["SENTINEL", "MASTER", NAME]).unwrap().list();
        let fields: Vec<_> = fields.into_iter().map(Reply::text).collect();
        move |name| {
            let index = fields.iter().position(|field| field == name);
            index.map(|index| fields[index + 1].clone()).unwrap_or_default()
        }
    }
}

fn spawn(dir: &Path) -> Child {
    let child = Command::new(binary())
        .args([dir.join("conf").as_os_str(), "--sentinel".as_ref()])
        .stdin(Stdio::null())
        .stdout(fs::File::create(dir.join("log")).unwrap())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    until("the Sentinel accepts connections", || Client::connect(&dir.join("s")).is_ok());
    child
}

impl Drop for Sentinel {
    fn drop(&mut self) {
        let _gone = self.child.kill();
        let _gone = self.child.wait();
        let _gone = fs::remove_dir_all(&self.dir);
    }
}

/// Starts a primary, its replica, and their Sentinels.
pub fn watched() -> (RedisServer, RedisServer, Sentinels) {
    let primary = RedisServer::start();
    let replica = RedisServer::replica_of(&primary);
    let port = primary.command(&["CONFIG", "GET", "port"]).list().remove(1).text();
    let sentinels = Sentinels::watch(port.parse().unwrap());
    (primary, replica, sentinels)
}
