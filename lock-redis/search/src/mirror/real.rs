//! A real server whose wall clock shows what it is set to.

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
    alike::field,
    wire::{Wire, bulk, bytes, parts, text, word},
};

/// The compiled `clock.c`.
pub(super) struct Shim(TempDir);

impl Shim {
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

pub(super) struct Real {
    server: RedisServer,
    /// For the commands that no client has sent.
    own: Wire,
    /// The file of `clock.c`, which of its two times counts, and that time.
    clock: NamedTempFile,
    current: u8,
    time: u64,
}

impl Real {
    /// Starts a server whose clock shows `time`, in µs.
    pub(super) fn start(shim: &Shim, time: u64, options: &[&str]) -> Result<Self> {
        let mut clock = NamedTempFile::new_in(&shim.0)?;
        clock.write_all(&[time, 0, 0].map(u64::to_ne_bytes).concat())?;
        let variables = [("LD_PRELOAD", shim.library()), ("LEASEHOLD_CLOCK", clock.path().into())];
        let variables = variables.map(|(name, path)| (name.into(), path.into()));
        let server = RedisServer::start_with_env(options, variables.into());
        let own = Wire::connect(&server.socket())?;
        Ok(Self { server, own, clock, current: 0, time })
    }

    /// Why the installed server can't be compared with the imitation, if it can't.
    pub(super) fn obstacle(shim: &Shim) -> Result<Option<&'static str>> {
        const SECONDS: u64 = 1_800_000_000;
        let mut real = Self::start(shim, SECONDS * 1_000_000, &[])?;
        if real.info("server", "redis_version")?.starts_with("6.") {
            return Ok(Some("the imitation is of Redis 7, whose scripts Redis 6 can't run"));
        }
        // Some servers read the wall clock only now and then, and count the time between.
        for micros in 1..=100 {
            real.show(SECONDS * 1_000_000 + micros)?;
            let shown = [SECONDS, micros].map(|part| bulk(part.to_string()));
            if parts(&real.call(&["TIME"])?) != shown {
                return Ok(Some("this server does not take its time from `gettimeofday` alone"));
            }
        }
        Ok(None)
    }

    pub(super) fn connect(&self) -> Result<Wire> {
        Wire::connect(&self.server.socket())
    }

    /// Runs a command that must not fail.
    pub(super) fn call(&mut self, words: &[impl AsRef<[u8]>]) -> Result<Reply> {
        match self.own.ask(words)? {
            Reply::Error(error) => Err(format!("{}: {error}", text(words[0].as_ref())).into()),
            reply => Ok(reply),
        }
    }

    pub(super) fn info(&mut self, section: &str, name: &str) -> Result<String> {
        let info = self.call(&["INFO", section])?;
        Ok(field(text(bytes(&info)), name).ok_or(format!("`INFO` has no {name}"))?.to_owned())
    }

    /// What its clock shows, in ms.
    pub(super) fn millis(&self) -> i64 {
        (self.time / 1_000).try_into().unwrap_or(i64::MAX)
    }

    /// Sets its clock, to µs. The server must answer a command before this is called again: only
    /// then is it sure not to be reading the time that is overwritten.
    pub(super) fn set_clock(&mut self, time: u64) -> Result {
        if time < self.time {
            // The server removes expired names at moments of real time. `SCAN` removes the rest, so
            // that it is not left to chance which of them live again.
            self.names(b"*")?;
        }
        self.show(time)
    }

    fn show(&mut self, time: u64) -> Result {
        if time != self.time {
            (self.current, self.time) = (1 - self.current, time);
            self.clock.seek(SeekFrom::Start(8 * u64::from(self.current)))?;
            self.clock.write_all(&time.to_ne_bytes())?;
            self.clock.seek(SeekFrom::Start(16))?;
            self.clock.write_all(&[self.current])?;
        }
        Ok(())
    }

    /// The names that all steps of `SCAN` find together.
    pub(super) fn names(&mut self, pattern: &[u8]) -> Result<BTreeSet<Bytes>> {
        let (mut names, mut cursor) = (BTreeSet::new(), word("0"));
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

    /// What `dump.lua` says of these names.
    pub(super) fn dump(&mut self, names: &BTreeSet<Bytes>) -> Result<Reply> {
        let script = ["EVAL", include_str!("dump.lua"), "0"].map(word);
        self.call(&script.into_iter().chain(names.iter().cloned()).collect::<Vec<_>>())
    }

    /// Stores live entries under names that are free. `translate` changes each text.
    pub(super) fn load<'a>(
        &mut self,
        entries: impl Iterator<Item = (&'a Bytes, &'a Entry)>,
        translate: impl Fn(&[u8]) -> Bytes,
    ) -> Result {
        // `PEXPIREAT` would remove a name that is in the last millisecond of its life.
        let time = self.time;
        self.show(time - 1_000)?;
        self.call(&["PING"])?;
        for (name, Entry { value, expires }) in entries {
            let (command, content) = match value {
                Value::Text(text) => ("SET", vec![word(text)]),
                Value::Hash(all) => {
                    ("HSET", all.iter().flat_map(|(key, it)| [word(key), word(it)]).collect())
                }
                Value::Sorted(all) => {
                    let each = all.iter().map(|(it, score)| [word(score.to_string()), word(it)]);
                    ("ZADD", each.flatten().collect())
                }
            };
            let words = [word(command), word(name)].into_iter().chain(content);
            self.call(&words.map(|it| translate(&it)).collect::<Vec<_>>())?;
            if let Some(last) = expires {
                self.call(&[word("PEXPIREAT"), translate(name), word(last.to_string())])?;
            }
        }
        self.show(time)?;
        self.call(&["PING"]).map(drop)
    }
}
