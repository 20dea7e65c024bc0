//! A real Redis server whose wall clock is controlled through `LD_PRELOAD`.

use std::{
    collections::BTreeSet,
    fs,
    io::{Seek as _, SeekFrom, Write as _},
    path::PathBuf,
    process::Command,
};

use leasehold_test_servers::RedisServer;
use leasehold_testkit::__internal::{Bytes, Entry, Reply, Value};
use tempfile::{NamedTempFile, TempDir};

use super::{
    Result,
    normalize::field,
    resp::{RespConnection, bulk, bytes, parts, text, word},
};

/// The shared library that overrides the server's clock, compiled from `clock.c`.
pub(super) struct ClockShim(TempDir);

impl ClockShim {
    pub(super) fn compile() -> Result<Self> {
        let shim = Self(TempDir::new()?);
        let source = shim.0.path().join("clock.c");
        fs::write(&source, include_str!("clock.c"))?;

        let mut compiler = Command::new("cc");
        compiler.args(["-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", "-o"]);
        let status = compiler.args([shim.library(), source]).status();
        match status.map_err(|error| format!("can't start `cc`: {error}"))?.success() {
            true => Ok(shim),
            false => Err("`cc` has refused clock.c".into()),
        }
    }

    fn library(&self) -> PathBuf {
        self.0.path().join("clock.so")
    }
}

pub(super) struct RealServer {
    server: RedisServer,
    /// The connection for commands that are not part of the recording.
    control: RespConnection,
    /// The file that `clock.c` reads. It is double-buffered: two times, and the index of the active
    /// one.
    clock: NamedTempFile,
    active_slot: u8,
    /// The time that the clock shows, in µs.
    time: u64,
}

impl RealServer {
    /// Starts a server whose clock shows `time`, in µs.
    pub(super) fn start(shim: &ClockShim, time: u64, options: &[&str]) -> Result<Self> {
        let mut clock = NamedTempFile::new_in(&shim.0)?;
        clock.write_all(&[time, 0, 0].map(u64::to_ne_bytes).concat())?;

        let variables = [("LD_PRELOAD", shim.library()), ("LEASEHOLD_CLOCK", clock.path().into())];
        let variables = variables.map(|(name, path)| (name.into(), path.into()));
        let server = RedisServer::start_with_env(options, variables.into());
        let control = RespConnection::connect(&server.socket())?;
        Ok(Self { server, control, clock, active_slot: 0, time })
    }

    /// Why the installed server can't be compared with the simulated one, if there is a reason.
    pub(super) fn incompatibility(shim: &ClockShim) -> Result<Option<&'static str>> {
        const SECONDS: u64 = 1_800_000_000;
        let mut real = Self::start(shim, SECONDS * 1_000_000, &[])?;
        if real.info("server", "redis_version")?.starts_with("6.") {
            return Ok(Some("the imitation is of Redis 7, whose scripts Redis 6 can't run"));
        }

        // Some servers read the wall clock only occasionally, and extrapolate in between.
        for micros in 1..=100 {
            real.write_clock(SECONDS * 1_000_000 + micros)?;
            let shown = [SECONDS, micros].map(|part| bulk(part.to_string()));
            if parts(&real.call(&["TIME"])?) != shown {
                return Ok(Some("this server does not take its time from `gettimeofday` alone"));
            }
        }
        Ok(None)
    }

    pub(super) fn connect(&self) -> Result<RespConnection> {
        RespConnection::connect(&self.server.socket())
    }

    /// Runs a command that must not fail.
    pub(super) fn call(&mut self, words: &[impl AsRef<[u8]>]) -> Result<Reply> {
        match self.control.call(words)? {
            Reply::Error(error) => Err(format!("{}: {error}", text(words[0].as_ref())).into()),
            reply => Ok(reply),
        }
    }

    pub(super) fn info(&mut self, section: &str, name: &str) -> Result<String> {
        let info = self.call(&["INFO", section])?;
        Ok(field(text(bytes(&info)), name).ok_or(format!("`INFO` has no {name}"))?.to_owned())
    }

    /// The server's time, in ms.
    pub(super) fn millis(&self) -> i64 {
        (self.time / 1_000).try_into().unwrap_or(i64::MAX)
    }

    /// Sets the server's time, in µs. The server must respond to a command before the next call,
    /// which ensures that it no longer reads the slot that will be overwritten.
    pub(super) fn set_clock(&mut self, time: u64) -> Result {
        if time < self.time {
            // The server deletes expired keys at unpredictable times. `SCAN` deletes the rest, so
            // that none returns by chance when the clock goes back.
            self.names(b"*")?;
        }
        self.write_clock(time)
    }

    fn write_clock(&mut self, time: u64) -> Result {
        if time != self.time {
            self.active_slot = 1 - self.active_slot;
            self.time = time;

            // Write the time first, and then switch to its slot.
            self.clock.seek(SeekFrom::Start(8 * u64::from(self.active_slot)))?;
            self.clock.write_all(&time.to_ne_bytes())?;
            self.clock.seek(SeekFrom::Start(16))?;
            self.clock.write_all(&[self.active_slot])?;
        }
        Ok(())
    }

    /// The keys that match `pattern`, from a complete `SCAN`.
    pub(super) fn names(&mut self, pattern: &[u8]) -> Result<BTreeSet<Bytes>> {
        let mut names = BTreeSet::new();
        let mut cursor = word("0");
        loop {
            let step = self.call(&[&b"SCAN"[..], &cursor, b"MATCH", pattern, b"COUNT", b"1000"])?;
            let [next, found] = parts(&step) else { return Err("`SCAN` has no cursor".into()) };
            names.extend(parts(found).iter().map(bytes).map(word));
            cursor = word(bytes(next));
            if *cursor == *b"0" {
                return Ok(names);
            }
        }
    }

    /// The type, expiry and content of these keys, from `dump.lua`.
    pub(super) fn dump(&mut self, names: &BTreeSet<Bytes>) -> Result<Reply> {
        let script = ["EVAL", include_str!("dump.lua"), "0"].map(word);
        self.call(&script.into_iter().chain(names.iter().cloned()).collect::<Vec<_>>())
    }

    /// Stores entries under keys that don't exist yet, and applies `translate` to every argument.
    pub(super) fn load<'a>(
        &mut self,
        entries: impl Iterator<Item = (&'a Bytes, &'a Entry)>,
        translate: impl Fn(&[u8]) -> Bytes,
    ) -> Result {
        // Go back 1 ms, since `PEXPIREAT` would delete a key that is in its last millisecond.
        let time = self.time;
        self.write_clock(time - 1_000)?;
        self.call(&["PING"])?;

        for (name, Entry { value, expires }) in entries {
            let (command, content) = match value {
                Value::Text(text) => ("SET", vec![word(text)]),
                Value::Hash(fields) => (
                    "HSET",
                    fields.iter().flat_map(|(field, value)| [word(field), word(value)]).collect(),
                ),
                Value::Sorted(members) => {
                    let pairs = members
                        .iter()
                        .map(|(member, score)| [word(score.to_string()), word(member)]);
                    ("ZADD", pairs.flatten().collect())
                }
            };

            let words = [word(command), word(name)].into_iter().chain(content);
            self.call(&words.map(|argument| translate(&argument)).collect::<Vec<_>>())?;
            if let Some(expiry) = expires {
                self.call(&[word("PEXPIREAT"), translate(name), word(expiry.to_string())])?;
            }
        }

        self.write_clock(time)?;
        self.call(&["PING"]).map(drop)
    }
}
