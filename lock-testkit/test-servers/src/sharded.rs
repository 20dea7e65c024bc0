//! A proxy that makes a real Redis behave like a sharded hosted service.

use std::{
    collections::BTreeMap,
    io::{self, BufRead, BufReader, Write as _},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    os::unix::net::UnixStream,
    sync::{Arc, Mutex},
    thread,
};

use crate::{RedisServer, resp::Reply};

/// Replaces a rejected script, so that the error keeps its place among pipelined responses.
const REJECTION: &str = r#"return {err = "CROSSSLOT Keys in request don't hash to the same slot"}"#;

/// Runs before each script. It hides `INFO`, and rejects a key that is outside the slot of the
/// first declared key, whether the first or the last braces count. It also records that key, since
/// a script or a background task may swallow the error.
const STRICT_PRELUDE: &str = "local redis = (function(real, declared)
  local function tags(key)
    return (string.match(key, '{(.-)}') or key) .. ' ' .. (string.match(key, '.*{(.*)}') or key)
  end
  local keyless, steps = {TIME = true, PUBSUB = true}, {DEL = 1, MGET = 1, MSETNX = 2}

  local function checked(command, ...)
    if command == 'INFO' then return 'AUTH', 'not allowed in scripts' end
    local args = keyless[command] and {} or {...}
    for i = 1, #args, steps[command] or #args + 1 do
      if not declared or tags(args[i]) ~= tags(declared) then
        real.call('HSET', '{lh}:cross-slot', args[i], command)
        error('CROSSSLOT undeclared key ' .. args[i])
      end
    end
    return command, ...
  end

  return setmetatable({
    call = function(...) return real.call(checked(...)) end,
    pcall = function(...) return real.pcall(checked(...)) end,
  }, {__index = real})
end)(redis, KEYS[1])
";

/// A proxy in front of one server. Each hash tag counts as a separate slot.
#[derive(Debug)]
pub struct ShardedProxy(SocketAddr);

impl ShardedProxy {
    /// Rejects scripts that declare keys of several slots.
    pub fn lenient(server: &RedisServer) -> Self {
        Self::checking_scripts(server, "")
    }

    /// Also checks undeclared keys, and hides `INFO` from scripts.
    pub fn strict(server: &RedisServer) -> Self {
        Self::checking_scripts(server, STRICT_PRELUDE)
    }

    /// For a Cluster node, which checks slots itself: only replaces the `run_id` line of `INFO`.
    pub fn replacing_run_id(server: &RedisServer, line: &'static str) -> Self {
        let script = "return (string.gsub(redis.call('INFO', 'server'), 'run_id:%x+', ARGV[1]))";
        Self::start(server, move |command| {
            let is_info = command == ["INFO", "server"].map(str::as_bytes);
            if is_info { ["EVAL", script, "0", line].map(Vec::from).into() } else { command }
        })
    }

    /// The undeclared keys that a strict proxy has rejected since the server's last flush.
    pub fn rejected_keys(server: &RedisServer) -> Vec<String> {
        server.command(&["HKEYS", "{lh}:cross-slot"]).list().into_iter().map(Reply::text).collect()
    }

    /// The proxy's URL.
    pub fn url(&self) -> String {
        format!("redis://{}", self.0)
    }

    /// The proxy's port on the loopback interface.
    pub const fn port(&self) -> u16 {
        self.0.port()
    }

    fn checking_scripts(server: &RedisServer, prelude: &'static str) -> Self {
        let scripts = Scripts { prelude, digests: Mutex::default() };
        Self::start(server, move |command| scripts.rewrite(command))
    }

    fn start(
        server: &RedisServer,
        rewrite: impl Fn(Command) -> Command + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let socket = server.socket();
        let rewrite = Arc::new(rewrite);

        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Ok(server) = UnixStream::connect(&socket) else { continue };
                let rewrite = Arc::clone(&rewrite);
                thread::spawn(move || forward(&client, &server, &*rewrite));
            }
        });
        Self(address)
    }
}

type Command = Vec<Vec<u8>>;

/// Forwards one connection until either side closes it.
fn forward(client: &TcpStream, mut server: &UnixStream, rewrite: &dyn Fn(Command) -> Command) {
    client.set_nodelay(true).ok();
    thread::scope(|scope| {
        scope.spawn(move || {
            io::copy(&mut &*server, &mut &*client).ok();
            client.shutdown(Shutdown::Both).ok();
        });

        let mut requests = BufReader::new(client);
        while let Some(command) = read_command(&mut requests) {
            let packed = redis::pack_command(&rewrite(command));
            if server.write_all(&packed).is_err() {
                break;
            }
        }
        server.shutdown(Shutdown::Write).ok();
    });
}

fn read_command(client: &mut impl BufRead) -> Option<Command> {
    let mut command = Vec::new();
    for _ in 0..read_length(client)? {
        let mut word = vec![0; read_length(client)?];
        client.read_exact(&mut word).ok()?;
        client.skip_until(b'\n').ok()?;
        command.push(word);
    }
    Some(command)
}

fn read_length(client: &mut impl BufRead) -> Option<usize> {
    client.lines().next()?.ok()?.get(1..)?.parse().ok()
}

struct Scripts {
    prelude: &'static str,
    /// Maps the digest of each script to its digest with the prelude.
    digests: Mutex<BTreeMap<Vec<u8>, Vec<u8>>>,
}

impl Scripts {
    fn rewrite(&self, mut command: Command) -> Command {
        let [name, script, count, args @ ..] = &mut command[..] else { return command };
        if name != b"EVAL" && name != b"EVALSHA" {
            return command;
        }

        let keys = &args[..text(count).parse().unwrap()];
        if keys.array_windows().any(|[one, next]| hash_tag(text(one)) != hash_tag(text(next))) {
            return ["EVAL", REJECTION, "0"].map(Vec::from).into();
        }

        let mut digests = self.digests.lock().unwrap();
        if name == b"EVAL" {
            let source = text(script);
            let flags = if source.starts_with("#!") { source.find('\n').unwrap() + 1 } else { 0 };
            let checked = [&source[..flags], self.prelude, &source[flags..]].concat();
            digests.insert(digest(source), digest(&checked));
            *script = checked.into();
        } else if let Some(checked) = digests.get(script) {
            script.clone_from(checked);
        }
        command
    }
}

fn hash_tag(key: &str) -> &str {
    key.split_once('{').and_then(|(_, rest)| rest.split_once('}')).map_or(key, |(tag, _)| tag)
}

fn digest(source: &str) -> Vec<u8> {
    redis::Script::new(source).get_hash().into()
}

fn text(word: &[u8]) -> &str {
    str::from_utf8(word).unwrap()
}
