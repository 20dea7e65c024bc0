//! Runs instances of the shop as processes, on real servers.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpStream,
    process::{Child, Command, Stdio},
    thread,
};

use leasehold_test_servers::{PostgresServer, RedisServer, until};

struct Instance {
    process: Child,
    address: String,
}

impl Instance {
    fn start(locks: &str, database: &PostgresServer) -> Self {
        Self::spawn(Self::command(locks, &database.url()))
    }

    fn command(locks: &str, database: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_shop"));
        command.env("LOCKS_URL", locks).env("DATABASE_URL", database);
        command.envs([("SHOP_LISTEN", "127.0.0.1:0"), ("SHOP_REPORT_EVERY", "1s")]);
        // On a busy machine, a response may take longer than the default allows.
        command.env("LEASEHOLD_OP_TIMEOUT", "10s").stdout(Stdio::piped());
        command
    }

    /// Starts the process, and waits until it listens.
    fn spawn(mut command: Command) -> Self {
        let mut instance = Self { process: command.spawn().unwrap(), address: String::new() };

        let log = BufReader::new(instance.process.stdout.take().unwrap());
        let mut lines = log.lines().map_while(Result::ok).inspect(|line| print_log_line(line));
        let address = |line: String| Some(line.split_once("listening on ")?.1.to_owned());
        instance.address = lines.find_map(address).unwrap();
        thread::spawn(|| lines.for_each(drop));
        instance
    }

    fn send(&self, request: &str) -> TcpStream {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        write!(stream, "{request} HTTP/1.1\r\nHost: shop\r\nConnection: close\r\n\r\n").unwrap();
        stream
    }

    /// Returns the status code and the body of the response.
    fn request(&self, request: &str) -> String {
        let mut response = String::new();
        self.send(request).read_to_string(&mut response).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        format!("{} {body}", head.split(' ').nth(1).unwrap())
    }

    fn is_leader(&self) -> bool {
        self.request("GET /ready") == "200 leader"
    }

    fn signal(&self, name: &str) {
        let kill = format!("kill -{name} {}", self.process.id());
        assert!(Command::new("sh").args(["-c", &kill]).status().unwrap().success());
    }

    fn terminate(mut self) {
        self.signal("TERM");
        assert!(self.process.wait().unwrap().success());
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        let _already_exited = self.process.kill();
        let _status = self.process.wait();
    }
}

#[expect(clippy::print_stdout, reason = "a failed test shows the instances' logs")]
fn print_log_line(line: &str) {
    println!("{line}");
}

/// Pays ten orders on all instances concurrently, and retries each request until it succeeds.
fn pay_everywhere(instances: &[Instance], first: u32) {
    thread::scope(|scope| {
        for instance in instances {
            scope.spawn(move || {
                for order in first..first + 10 {
                    let request = format!("POST /orders/{order}/pay");
                    until("the order is paid", || {
                        instance.request(&request).starts_with("200 paid")
                    });
                }
            });
        }
    });
}

fn wait_for_shipments(database: &PostgresServer, orders: u32) {
    let shipped = "SELECT count(DISTINCT order_id) FROM payments WHERE shipped";
    until("all orders are shipped", || database.sql(shipped) == orders.to_string());
    assert_eq!(database.sql("SELECT count(*) FROM payments"), orders.to_string());
}

fn terminate_the_leader(instances: &mut Vec<Instance>) {
    until("there is one leader", || {
        instances.iter().filter(|instance| instance.is_leader()).count() == 1
    });
    let leader = instances.iter().position(Instance::is_leader).unwrap();
    instances.remove(leader).terminate();
}

fn wait_for_unique_reports(database: &PostgresServer) {
    until("there are reports", || database.sql("SELECT count(*) >= 3 FROM reports") == "t");
    assert_eq!(database.sql("SELECT count(*) - count(DISTINCT period) FROM reports"), "0");
}

#[test]
fn shop_on_redis_survives_restart_and_leader_change() {
    let mut redis = RedisServer::start();
    let database = PostgresServer::start();
    let mut instances = Vec::from([(); 3].map(|()| Instance::start(&redis.url(), &database)));

    pay_everywhere(&instances, 0);
    wait_for_shipments(&database, 10);
    wait_for_unique_reports(&database);

    redis.kill();
    until("the probe fails", || instances[0].request("GET /ready").starts_with("503 "));

    redis.start_again();
    pay_everywhere(&instances, 5);
    wait_for_shipments(&database, 15);

    terminate_the_leader(&mut instances);
    pay_everywhere(&instances, 10);
    wait_for_shipments(&database, 20);

    instances.into_iter().for_each(Instance::terminate);
}

#[test]
fn shop_on_postgres_pays_once_and_rejects_stale_holder() {
    let database = PostgresServer::start();
    let mut instances = Vec::from([(); 3].map(|()| Instance::start(&database.url(), &database)));

    terminate_the_leader(&mut instances);
    pay_everywhere(&instances, 0);
    wait_for_shipments(&database, 10);
    wait_for_unique_reports(&database);

    // Tokens are wall-clock microseconds, so this one makes all holders stale for ten minutes.
    let later = "(extract(epoch FROM now() + '10 min') * 1e6)::bigint";
    database.sql(&format!("SELECT leasehold.fence('order:99', {later})"));
    assert_eq!(instances[0].request("POST /orders/99/pay"), "503 try again");
    assert_eq!(database.sql("SELECT count(*) FROM payments"), "10");

    instances.into_iter().for_each(Instance::terminate);
}

/// Startup, client disconnects and shutdown, with locks and data on one PostgreSQL.
#[cfg(feature = "__slow_tests")]
mod lifecycle {
    use std::{io::read_to_string, net::Shutdown};

    use bb8_postgres::tokio_postgres::{self, Client, NoTls};
    use leasehold::{Config, Guard, KeyState, Locker};
    use leasehold_postgres::PostgresBackend;
    use tokio::runtime::Runtime;

    use super::{Instance, PostgresServer, TcpStream, thread, until};

    const BLOCK_INSERTS: &str = "
        CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
        CREATE TRIGGER delay BEFORE INSERT ON payments EXECUTE FUNCTION delay();
        SELECT pg_advisory_lock(1)";

    struct TestEnv {
        locker: Locker,
        runtime: Runtime,
        database: PostgresServer,
    }

    impl TestEnv {
        fn new() -> Self {
            let database = PostgresServer::start();
            let runtime = Runtime::new().unwrap();
            let backend = runtime.block_on(PostgresBackend::connect(database.url())).unwrap();
            let config = Config::builder().op_timeout(std::time::Duration::from_secs(10));
            Self {
                locker: Locker::with_config(backend, config.build().unwrap()),
                runtime,
                database,
            }
        }

        fn start_instance(&self) -> Instance {
            Instance::start(&self.database.url(), &self.database)
        }

        fn lock(&self, key: &str) -> Guard {
            self.runtime.block_on(self.locker.lock(key).keep_alive()).unwrap()
        }

        fn inspect(&self, key: &str) -> KeyState {
            self.runtime.block_on(self.locker.inspect(key)).unwrap()
        }

        /// Requests the payment of order 7, and disconnects during its `INSERT`. That statement
        /// stays blocked until the returned client is dropped.
        fn disconnect_during_payment(&self, instance: &Instance) -> Client {
            let (blocker, connection) = self
                .runtime
                .block_on(tokio_postgres::connect(&self.database.url(), NoTls))
                .unwrap();
            self.runtime.spawn(connection);
            self.runtime.block_on(blocker.batch_execute(BLOCK_INSERTS)).unwrap();

            let stream = instance.send("POST /orders/7/pay");
            let blocked = "SELECT count(*) FROM pg_locks WHERE objid = 1 AND NOT granted";
            until("the insert is blocked", || self.database.sql(blocked) == "1");

            // The server closes its side when it drops the handler.
            stream.shutdown(Shutdown::Write).unwrap();
            assert_eq!(read_to_string(stream).unwrap(), "");
            blocker
        }
    }

    #[test]
    fn payment_is_recorded_once_if_its_client_disconnects() {
        let env = TestEnv::new();
        let first = env.start_instance();
        let second = env.start_instance();

        let blocker = env.disconnect_during_payment(&first);
        assert!(env.inspect("order:7").is_locked());

        drop(blocker);
        assert_eq!(second.request("POST /orders/7/pay"), "200 paid before");
        assert_eq!(env.database.sql("SELECT order_id FROM payments"), "7");
    }

    #[test]
    fn shutdown_waits_for_a_payment_whose_client_has_disconnected() {
        let env = TestEnv::new();
        let mut instance = env.start_instance();
        let blocker = env.disconnect_during_payment(&instance);

        instance.signal("TERM");
        until("the listener is closed", || TcpStream::connect(&instance.address).is_err());
        until("the leader has resigned", || !env.inspect("shipping").is_locked());

        drop(blocker);
        assert!(instance.process.wait().unwrap().success());
        assert_eq!(env.database.sql("SELECT order_id FROM payments"), "7");
    }

    #[test]
    fn ctrl_c_releases_the_leadership() {
        let env = TestEnv::new();
        let mut instance = env.start_instance();
        until("the instance is the leader", || instance.is_leader());

        instance.signal("INT");
        assert!(instance.process.wait().unwrap().success());
        assert!(!env.inspect("shipping").is_locked());
    }

    #[test]
    fn wrong_database_is_reported_without_the_migration_lock() {
        let env = TestEnv::new();
        let _migration = env.lock("migration");
        let wrong_url = env.database.url_of("postgres", "misspelled");

        let output = Instance::command(&env.database.url(), &wrong_url).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success());
        assert!(stderr.contains(r#"database "misspelled" does not exist"#), "{stderr}");
    }

    #[test]
    fn startup_waits_for_a_migration_beyond_the_default_wait() {
        let env = TestEnv::new();
        let migration = env.lock("migration");
        let mut command = Instance::command(&env.database.url(), &env.database.url());
        command.env("LEASEHOLD_WAIT", "0s");

        let starting = thread::spawn(|| Instance::spawn(command));
        until("the instance is queued", || !env.inspect("migration").waiters.is_empty());

        drop(migration);
        assert_eq!(starting.join().unwrap().request("POST /orders/7/pay"), "200 paid");
    }
}
