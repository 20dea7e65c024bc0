//! A proxy that simulates other server versions and managed services, by stubbing some responses of
//! a real server.
#![allow(clippy::unwrap_used, reason = "a test's helper fails by a panic")]

use std::{
    io::{BufRead, BufReader, Read, Write},
    os::unix::net::{UnixListener, UnixStream},
    sync::Arc,
    thread,
};

use super::RedisServer;

pub struct StubProxy(tempfile::TempDir);

impl StubProxy {
    /// Passes each command in upper case to `intercept`, which returns a raw response, or `None` to
    /// forward the command. Each command gets one response, so subscriptions don't work.
    pub fn intercepting(
        server: &RedisServer,
        intercept: impl Fn(&str) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        let socket = server.url().replace("redis+unix://", "");
        let intercept = Arc::new(intercept);
        Self::start(move |client| {
            let socket = socket.clone();
            let intercept = Arc::clone(&intercept);
            thread::spawn(move || serve(client, &socket, &*intercept, ""));
        })
    }

    /// Prepends `prelude` to every script, to simulate a service that restricts scripts.
    pub fn with_lua_prelude(server: &RedisServer, prelude: &'static str) -> Self {
        let socket = server.url().replace("redis+unix://", "");
        Self::start(move |client| {
            let socket = socket.clone();
            thread::spawn(move || serve(client, &socket, &|_| None, prelude));
        })
    }

    /// Sends `response` to every client and closes the connection, as a full server does.
    pub fn rejecting(response: &'static str) -> Self {
        Self::start(move |mut client| {
            // Read first, because a client whose write fails would not read the response.
            let _request = client.read(&mut [0; 1024]).unwrap();
            client.write_all(format!("{response}\r\n").as_bytes()).unwrap();
        })
    }

    fn start(serve: impl Fn(UnixStream) + Send + 'static) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(folder.path().join("s")).unwrap();
        thread::spawn(move || listener.incoming().for_each(|client| serve(client.unwrap())));
        Self(folder)
    }

    pub fn url(&self) -> String {
        format!("redis+unix://{}", self.0.path().join("s").display())
    }
}

/// Serves one connection until the client or the server closes it.
fn serve(
    client: UnixStream,
    socket: &str,
    intercept: &dyn Fn(&str) -> Option<String>,
    prelude: &str,
) -> Option<()> {
    let mut to_client = client.try_clone().ok()?;
    let mut client = BufReader::new(client);
    let mut server = BufReader::new(UnixStream::connect(socket).ok()?);

    loop {
        let mut command = Vec::new();
        copy_frame(&mut client, &mut command)?;
        let text = String::from_utf8_lossy(&command).to_uppercase();
        let text = text.split("\r\n").skip(2).step_by(2).collect::<Vec<_>>().join(" ");

        let mut response = Vec::new();
        if let Some(stub) = intercept(&text) {
            response.extend([stub.as_bytes(), b"\r\n"].concat());
        } else {
            let inserted = if text.starts_with("EVAL ") { prelude } else { "" };
            server.get_mut().write_all(&insert_prelude(inserted, command)).ok()?;
            copy_frame(&mut server, &mut response)?;
        }
        to_client.write_all(&response).ok()?;
    }
}

/// Inserts `prelude` into the script of an `EVAL` command, after the `#!` line if there is one.
fn insert_prelude(prelude: &str, command: Vec<u8>) -> Vec<u8> {
    if prelude.is_empty() {
        return command;
    }

    let command = String::from_utf8(command).unwrap();
    // The preflight sends `eval` in lower case, and never runs that script.
    let Some((head, rest)) = command.split_once("EVAL\r\n$") else { return command.into_bytes() };
    let (length, rest) = rest.split_once("\r\n").unwrap();
    let (script, rest) = rest.split_at(length.parse().unwrap());

    let flags = script.find('\n').filter(|_| script.starts_with("#!")).map_or(0, |end| end + 1);
    let script = [&script[..flags], prelude, "\n", &script[flags..]].concat();
    format!("{head}EVAL\r\n${}\r\n{script}{rest}", script.len()).into_bytes()
}

/// Copies one RESP value. Returns `None` at the end of the stream.
fn copy_frame(from: &mut BufReader<UnixStream>, to: &mut Vec<u8>) -> Option<()> {
    let begin = to.len();
    from.read_until(b'\n', to).ok().filter(|&length| length > 0)?;
    let line = String::from_utf8_lossy(&to[begin..]).into_owned();
    let (kind, rest) = line.trim_end().split_at(1);
    let count = || rest.parse::<i64>().unwrap();

    match kind {
        "$" | "=" | "!" if count() >= 0 => {
            let length = u64::try_from(count()).unwrap() + 2;
            from.take(length).read_to_end(to).ok()?;
        }
        "*" | "~" | ">" => (0..count()).try_for_each(|_| copy_frame(from, to))?,
        "%" => (0..count() * 2).try_for_each(|_| copy_frame(from, to))?,
        _ => {}
    }
    Some(())
}
