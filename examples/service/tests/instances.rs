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
        let mut command = Command::new(env!("CARGO_BIN_EXE_shop"));
        command.env("LOCKS_URL", locks).env("DATABASE_URL", data.url());
        command.envs([("SHOP_LISTEN", "127.0.0.1:0"), ("SHOP_REPORT_EVERY", "1s")]);
        // On a busy machine, an answer may take longer than the default allows.
        command.env("LEASEHOLD_OP_TIMEOUT", "10s").stdout(Stdio::piped());
        let mut instance = Self { process: command.spawn().unwrap(), address: String::new() };
        let log = BufReader::new(instance.process.stdout.take().unwrap());
        let mut lines = log.lines().map_while(Result::ok).inspect(|line| show(line));
        let address = |line: String| Some(line.split_once("listening on ")?.1.to_owned());
        instance.address = lines.find_map(address).unwrap();
        thread::spawn(|| lines.for_each(drop));
        instance
    }

    /// The status and the body of the answer.
    fn ask(&self, request: &str) -> String {
        let (mut stream, mut answer) = (TcpStream::connect(&self.address).unwrap(), String::new());
        write!(stream, "{request} HTTP/1.1\r\nHost: shop\r\nConnection: close\r\n\r\n").unwrap();
        stream.read_to_string(&mut answer).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        format!("{} {body}", head.split(' ').nth(1).unwrap())
    }

    fn leads(&self) -> bool {
        self.ask("GET /ready") == "200 leader"
    }

    fn terminate(mut self) {
        let pid = self.process.id().to_string();
        let sent = Command::new("sh").args(["-c", "kill -TERM $0", &pid]).status().unwrap();
        assert!(sent.success() && self.process.wait().unwrap().success());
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
