//! What another server would say: it stands before a real one, and answers some commands itself, in
//! the words of another version.
#![allow(clippy::unwrap_used, reason = "a test's helper fails by a panic")]

use std::{
    io::{BufRead, BufReader, Read, Write},
    os::unix::net::{UnixListener, UnixStream},
    sync::Arc,
    thread,
};

use super::RedisServer;

pub struct StandIn(tempfile::TempDir);

impl StandIn {
    /// Has `says` answer a command, which it gets in capitals, and the server where that says
    /// nothing. One command after the other: it is no place to listen.
    pub fn before(
        server: &RedisServer,
        says: impl Fn(&str) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        let socket = server.url().replace("redis+unix://", "");
        let says = Arc::new(says);
        Self::start(move |client| {
            let (socket, says) = (socket.clone(), Arc::clone(&says));
            thread::spawn(move || serve(client, &socket, &*says, ""));
        })
    }

    /// Has every script run behind these lines of Lua, as on a service that lets scripts do less.
    pub fn with_scripts_behind(server: &RedisServer, lua: &'static str) -> Self {
        let socket = server.url().replace("redis+unix://", "");
        Self::start(move |client| {
            let socket = socket.clone();
            thread::spawn(move || serve(client, &socket, &|_| None, lua));
        })
    }

    /// Turns every client away with these words, as a server does that takes no more.
    pub fn turning_away(words: &'static str) -> Self {
        Self::start(move |mut client| {
            // A client that writes to a closed socket does not read any more.
            let _asked = client.read(&mut [0; 1024]).unwrap();
            client.write_all(format!("{words}\r\n").as_bytes()).unwrap();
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

/// Until one of the two ends.
fn serve(
    client: UnixStream,
    socket: &str,
    says: &dyn Fn(&str) -> Option<String>,
    lua: &str,
) -> Option<()> {
    let mut answers = client.try_clone().ok()?;
    let mut client = BufReader::new(client);
    let mut server = BufReader::new(UnixStream::connect(socket).ok()?);
    loop {
        let mut command = Vec::new();
        copy(&mut client, &mut command)?;
        let words = String::from_utf8_lossy(&command).to_uppercase();
        let words = words.split("\r\n").skip(2).step_by(2).collect::<Vec<_>>().join(" ");
        let mut answer = Vec::new();
        if let Some(said) = says(&words) {
            answer.extend([said.as_bytes(), b"\r\n"].concat());
        } else {
            let behind = if words.starts_with("EVAL ") { lua } else { "" };
            server.get_mut().write_all(&put_behind(behind, command)).ok()?;
            copy(&mut server, &mut answer)?;
        }
        answers.write_all(&answer).ok()?;
    }
}

/// The command with these lines before those of its script, but for the one that has its flags.
fn put_behind(lua: &str, command: Vec<u8>) -> Vec<u8> {
    if lua.is_empty() {
        return command;
    }
    let command = String::from_utf8(command).unwrap();
    // The preflight writes it in small letters, and never runs it.
    let Some((head, rest)) = command.split_once("EVAL\r\n$") else { return command.into_bytes() };
    let (length, rest) = rest.split_once("\r\n").unwrap();
    let (script, rest) = rest.split_at(length.parse().unwrap());
    let flags = script.find('\n').filter(|_| script.starts_with("#!")).map_or(0, |end| end + 1);
    let script = [&script[..flags], lua, "\n", &script[flags..]].concat();
    format!("{head}EVAL\r\n${}\r\n{script}{rest}", script.len()).into_bytes()
}

/// One command or answer as a whole; `None` at the end.
fn copy(from: &mut BufReader<UnixStream>, to: &mut Vec<u8>) -> Option<()> {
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
        "*" | "~" | ">" => (0..count()).try_for_each(|_| copy(from, to))?,
        "%" => (0..count() * 2).try_for_each(|_| copy(from, to))?,
        _ => {}
    }
    Some(())
}
