//! Three instances of the shop as processes, on real servers.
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
    fn start(locks: &str, data: &PostgresServer) -> Self {
        Self::spawn(Self::command(locks, &data.url()))
    }

    fn command(locks: &str, database: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_shop"));
        command.env("LOCKS_URL", locks).env("DATABASE_URL", database);
        command.envs([("SHOP_LISTEN", "127.0.0.1:0"), ("SHOP_REPORT_EVERY", "1s")]);
        // On a busy machine, an answer may take longer than the default allows.
        command.env("LEASEHOLD_OP_TIMEOUT", "10s").stdout(Stdio::piped());
        command
    }

    /// Starts the process, and waits until it listens.
    fn spawn(mut command: Command) -> Self {
        let mut instance = Self { process: command.spawn().unwrap(), address: String::new() };
        let log = BufReader::new(instance.process.stdout.take().unwrap());
        let mut lines = log.lines().map_while(Result::ok).inspect(|line| show(line));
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

    /// The status and the body of the answer.
    fn ask(&self, request: &str) -> String {
        let mut answer = String::new();
        self.send(request).read_to_string(&mut answer).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        format!("{} {body}", head.split(' ').nth(1).unwrap())
    }

    fn leads(&self) -> bool {
        self.ask("GET /ready") == "200 leader"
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
        let _already_ended = self.process.kill();
        let _status = self.process.wait();
    }
}

#[expect(clippy::print_stdout, reason = "a failed test shows the instances' logs")]
fn show(line: &str) {
    println!("{line}");
}

/// Every instance is asked to pay each of ten orders, until it has an answer.
fn pay_everywhere(instances: &[Instance], first: u32) {
    thread::scope(|scope| {
        for instance in instances {
            scope.spawn(move || {
                for order in first..first + 10 {
                    let request = format!("POST /orders/{order}/pay");
                    until("it is paid", || instance.ask(&request).starts_with("200 paid"));
                }
            });
        }
    });
}

fn until_shipped(data: &PostgresServer, orders: u32) {
    let shipped = "SELECT count(DISTINCT order_id) FROM payments WHERE shipped";
    until("all orders are shipped", || data.sql(shipped) == orders.to_string());
    assert_eq!(data.sql("SELECT count(*) FROM payments"), orders.to_string());
}

fn terminate_the_leader(instances: &mut Vec<Instance>) {
    until("one leads", || instances.iter().filter(|it| it.leads()).count() == 1);
    let leader = instances.iter().position(Instance::leads).unwrap();
    instances.remove(leader).terminate();
}

fn until_reported_once_each(data: &PostgresServer) {
    until("there are reports", || data.sql("SELECT count(*) >= 3 FROM reports") == "t");
    assert_eq!(data.sql("SELECT count(*) - count(DISTINCT period) FROM reports"), "0");
}

#[test]
fn on_redis_the_shop_outlives_a_restart_and_its_leader() {
    let (mut redis, data) = (RedisServer::start(), PostgresServer::start());
    let mut instances = Vec::from([(); 3].map(|()| Instance::start(&redis.url(), &data)));
    pay_everywhere(&instances, 0);
    until_shipped(&data, 10);
    until_reported_once_each(&data);

    redis.kill();
    until("it is not ready", || instances[0].ask("GET /ready").starts_with("503 "));
    redis.start_again();
    pay_everywhere(&instances, 5);
    until_shipped(&data, 15);

    terminate_the_leader(&mut instances);
    pay_everywhere(&instances, 10);
    until_shipped(&data, 20);
    instances.into_iter().for_each(Instance::terminate);
}

#[test]
fn on_postgres_alone_the_shop_works_too_and_the_fence_refuses_a_late_holder() {
    let data = PostgresServer::start();
    let mut instances = Vec::from([(); 3].map(|()| Instance::start(&data.url(), &data)));
    terminate_the_leader(&mut instances);
    pay_everywhere(&instances, 0);
    until_shipped(&data, 10);
    until_reported_once_each(&data);

    // Tokens follow the wall clock in microseconds: this is a holder of ten minutes from now.
    let later = "(extract(epoch FROM now() + '10 min') * 1e6)::bigint";
    data.sql(&format!("SELECT leasehold.fence('order:99', {later})"));
    assert_eq!(instances[0].ask("POST /orders/99/pay"), "503 try again");
    assert_eq!(data.sql("SELECT count(*) FROM payments"), "10");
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
        data: PostgresServer,
    }

    impl TestEnv {
        fn new() -> Self {
            let data = PostgresServer::start();
            let runtime = Runtime::new().unwrap();
            let backend = runtime.block_on(PostgresBackend::connect(data.url())).unwrap();
            let config = Config::builder().op_timeout(std::time::Duration::from_secs(10));
            Self { locker: Locker::with_config(backend, config.build().unwrap()), runtime, data }
        }

        fn start_instance(&self) -> Instance {
            Instance::start(&self.data.url(), &self.data)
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
            let (blocker, connection) =
                self.runtime.block_on(tokio_postgres::connect(&self.data.url(), NoTls)).unwrap();
            self.runtime.spawn(connection);
            self.runtime.block_on(blocker.batch_execute(BLOCK_INSERTS)).unwrap();

            let stream = instance.send("POST /orders/7/pay");
            let blocked = "SELECT count(*) FROM pg_locks WHERE objid = 1 AND NOT granted";
            until("the insert is blocked", || self.data.sql(blocked) == "1");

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
        assert_eq!(second.ask("POST /orders/7/pay"), "200 paid before");
        assert_eq!(env.data.sql("SELECT order_id FROM payments"), "7");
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
        assert_eq!(env.data.sql("SELECT order_id FROM payments"), "7");
    }

    #[test]
    fn ctrl_c_releases_the_leadership() {
        let env = TestEnv::new();
        let mut instance = env.start_instance();
        until("the instance is the leader", || instance.leads());

        instance.signal("INT");
        assert!(instance.process.wait().unwrap().success());
        assert!(!env.inspect("shipping").is_locked());
    }

    #[test]
    fn wrong_database_is_reported_without_the_migration_lock() {
        let env = TestEnv::new();
        let _migration = env.lock("migration");
        let wrong_url = env.data.url_of("postgres", "misspelled");

        let output = Instance::command(&env.data.url(), &wrong_url).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success());
        assert!(stderr.contains(r#"database "misspelled" does not exist"#), "{stderr}");
    }

    #[test]
    fn startup_waits_for_a_migration_beyond_the_default_wait() {
        let env = TestEnv::new();
        let migration = env.lock("migration");
        let mut command = Instance::command(&env.data.url(), &env.data.url());
        command.env("LEASEHOLD_WAIT", "0s");

        let starting = thread::spawn(|| Instance::spawn(command));
        until("the instance is queued", || !env.inspect("migration").waiters.is_empty());

        drop(migration);
        assert_eq!(starting.join().unwrap().ask("POST /orders/7/pay"), "200 paid");
    }
}
