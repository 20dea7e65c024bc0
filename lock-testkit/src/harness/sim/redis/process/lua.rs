//! Runs scripts in Lua 5.1, which is the version in Redis.

use std::{cell::RefCell, collections::BTreeMap, mem};

use mlua::{
    Function, Lua, Table, Value, Variadic,
    state::{GcIncParams, GcMode},
};

use super::{
    Process,
    resp::{Bytes, Reply, text},
};

/// Sets up the globals that Redis gives a script. It takes a function that runs a command, and
/// returns a function that calls a script.
const PRELUDE: &str = "
local run = ...
local function raise(reply)
  if type(reply) == 'table' and reply.err then error(reply.err, 0) end
  return reply
end
redis = {
  pcall = run,
  call = function(...) return raise(run(...)) end,
  error_reply = function(text) return {err = text} end,
  acl_check_cmd = function() return true end,
  set_repl = function() end,
  REPL_NONE = 0,
  REPL_ALL = 3,
}
-- Lua formats `%d` as a C `long`, which on Windows is too narrow for a time in microseconds.
if string.format('%d', 2 ^ 40) ~= '1099511627776' then
  local format = string.format
  string.format = function(pattern, ...)
    local values, count = {...}, 0
    pattern = string.gsub(pattern, '%%([^%a%%]*)([%a%%])', function(flags, kind)
      if kind ~= '%' then count = count + 1 end
      if kind ~= 'd' then return end
      -- `%d` truncates, whereas `%.0f` rounds. Adding 0 turns -0 into 0.
      values[count] = math.modf(values[count]) + 0
      return '%' .. flags .. '.0f'
    end)
    return format(pattern, unpack(values, 1, count))
  end
end
local function refuse(_, name) error('a script has used the global ' .. name) end
setmetatable(_G, {__index = refuse, __newindex = refuse})
return function(script, keys, args)
  rawset(_G, 'KEYS', keys)
  rawset(_G, 'ARGV', args)
  local ok, reply = pcall(script)
  return ok and reply or not ok and {err = 'script: ' .. tostring(reply)}
end
";

/// Scripts keep no state, so one interpreter serves all servers and runs of a thread.
struct Interpreter {
    lua: Lua,
    /// Calls a script with its keys and arguments.
    call: Function,
    /// SHA-1 digests, by script source.
    digests: BTreeMap<Bytes, Bytes>,
    /// Compiled scripts, by digest.
    compiled: BTreeMap<Bytes, Function>,
}

thread_local! {
    static INTERPRETER: RefCell<mlua::Result<Interpreter>> =
        RefCell::new(Interpreter::new(Lua::new()));
    /// The process whose script is running. It is swapped in so that `redis.call` can reach it.
    static RUNNING: RefCell<Process> = RefCell::default();
}

/// Compiles a script, and returns its digest.
pub(super) fn load(source: &Bytes) -> Result<Bytes, String> {
    with_interpreter(|interpreter| {
        if let Some(digest) = interpreter.digests.get(source) {
            return Ok(Bytes::clone(digest));
        }

        let digest: Bytes = sha1_smol::Sha1::from(source).digest().to_string().as_bytes().into();
        let body = text(source).replacen("#!lua", "--", 1);
        let function = interpreter.lua.load(body).set_name("=user_script").into_function()?;

        interpreter.compiled.insert(Bytes::clone(&digest), function);
        interpreter.digests.insert(Bytes::clone(source), Bytes::clone(&digest));
        Ok(digest)
    })
}

/// Runs a script that was loaded.
pub(super) fn run(
    process: &mut Process,
    digest: &[u8],
    keys: &[Bytes],
    args: &[Bytes],
) -> Result<Reply, String> {
    RUNNING.with_borrow_mut(|running| mem::swap(running, process));
    let reply = with_interpreter(|Interpreter { lua, call, compiled, .. }| {
        let to_table = |values: &[Bytes]| {
            let strings = values.iter().map(|value| lua.create_string(value));
            lua.create_sequence_from(strings.collect::<mlua::Result<Vec<_>>>()?)
        };
        from_lua(call.call((compiled.get(digest), to_table(keys)?, to_table(args)?))?)
    });
    RUNNING.with_borrow_mut(|running| mem::swap(running, process));
    reply
}

fn with_interpreter<T>(
    work: impl FnOnce(&mut Interpreter) -> mlua::Result<T>,
) -> Result<T, String> {
    let result = INTERPRETER
        .with_borrow_mut(|interpreter| work(interpreter.as_mut().map_err(|error| error.clone())?));
    result.map_err(|error| format!("ERR {}", error.to_string().replace(['\r', '\n'], " ")))
}

impl Interpreter {
    fn new(lua: Lua) -> mlua::Result<Self> {
        // Collect garbage less often: the live heap is mostly compiled scripts, which never change.
        lua.gc_set_mode(GcMode::Incremental(
            GcIncParams::default().pause(400).step_multiplier(400),
        ));

        let run = lua.create_function(|lua, args: Variadic<Value>| {
            let args = args.iter().map(to_argument).collect::<mlua::Result<Vec<_>>>()?;
            to_lua(lua, RUNNING.with_borrow_mut(|process| process.call_from_script(&args)))
        })?;
        let call = lua.load(PRELUDE).call(run)?;
        Ok(Self { lua, call, digests: BTreeMap::new(), compiled: BTreeMap::new() })
    }
}

/// Converts a Lua value to a command argument. Numbers are formatted here, because Lua keeps only
/// 14 digits.
fn to_argument(value: &Value) -> mlua::Result<Bytes> {
    match value {
        Value::String(text) => Ok((*text.as_bytes()).into()),
        Value::Integer(number) => Ok(number.to_string().as_bytes().into()),
        Value::Number(number) => Ok(number.to_string().as_bytes().into()),
        _ => Err(mlua::Error::runtime("command arguments must be strings or integers")),
    }
}

fn to_lua(lua: &Lua, reply: Reply) -> mlua::Result<Value> {
    Ok(match reply {
        Reply::Nil => Value::Boolean(false),
        Reply::Int(number) => Value::Integer(number),
        Reply::Double(number) => Value::Number(number),
        Reply::Bulk(bytes) => Value::String(lua.create_string(bytes)?),
        Reply::Status(text) => Value::Table(lua.create_table_from([("ok", text)])?),
        Reply::Error(text) => Value::Table(lua.create_table_from([("err", text)])?),
        Reply::Array(replies) | Reply::Push(replies) => {
            let table = lua.create_table_with_capacity(replies.len(), 0)?;
            for reply in replies {
                table.raw_push(to_lua(lua, reply)?)?;
            }
            Value::Table(table)
        }
    })
}

#[expect(clippy::cast_possible_truncation, reason = "Redis cuts the fraction off too")]
fn from_lua(value: Value) -> mlua::Result<Reply> {
    Ok(match value {
        Value::Boolean(true) => Reply::Int(1),
        Value::Integer(number) => Reply::Int(number),
        Value::Number(number) => Reply::Int(number as i64),
        Value::String(text) => Reply::bulk(&*text.as_bytes()),
        Value::Table(table) => from_table(&table)?,
        _ => Reply::Nil,
    })
}

fn from_table(table: &Table) -> mlua::Result<Reply> {
    if table.raw_len() == 0 {
        if let Some(error) = table.raw_get::<Option<String>>("err")? {
            return Ok(Reply::Error(with_code(error)));
        } else if let Some(status) = table.raw_get("ok")? {
            return Ok(Reply::Status(status));
        }
    }

    let replies = table.sequence_values().map(|value| from_lua(value?));
    replies.collect::<mlua::Result<_>>().map(Reply::Array)
}

/// Formats a script's failure as Redis does, keeping the error code of a rejected command.
fn with_code(error: String) -> String {
    let Some(cause) = error.strip_prefix("script: ") else { return error };
    let has_code = cause.bytes().take(3).all(|letter| letter.is_ascii_uppercase());
    format!("{}{cause} script: on @user_script", if has_code { "" } else { "ERR " })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use leasehold::Config;

    use super::*;
    use crate::harness::sim::{Node, Sim, SimRedis};

    /// Makes `%d` overflow at 32 bits, as it does on Windows.
    const NARROW_LONG: &str = "
local format = string.format
string.format = function(pattern, ...)
  local values, count = {...}, 0
  for kind in string.gmatch(pattern, '%%[%d.]*(.)') do
    if kind ~= '%' then count = count + 1 end
    if kind == 'd' and math.abs(values[count]) >= 2 ^ 31 then values[count] = -2 ^ 31 end
  end
  return format(pattern, unpack(values))
end
";

    fn with_narrow_long() -> Interpreter {
        let lua = Lua::new();
        lua.load(NARROW_LONG).exec().unwrap();
        Interpreter::new(lua).unwrap()
    }

    #[test]
    fn format_keeps_all_digits_with_a_32_bit_long() {
        let interpreter = with_narrow_long();

        for (arguments, expected) in [
            ("'%d', 2 ^ 53 - 1", "9007199254740991"),
            ("'%016d', -2 ^ 40", "-001099511627776"),
            ("'%010d%06d', '4102444800', '7'", "4102444800000007"),
            ("'%d %d %d', 1.9, -1.9, -0.5", "1 -1 0"),
            ("'%s %%d %.1f %d', '%d', 1.5, 2 ^ 40", "%d %d 1.5 1099511627776"),
        ] {
            let call = interpreter.lua.load(format!("return string.format({arguments})"));
            assert_eq!(call.eval::<String>().unwrap(), expected, "{arguments}");
        }
    }

    async fn take_turns(node: Node) {
        let locker = node.locker_with(Config::default());
        let guard = locker.lock("job").wait(Duration::from_secs(60)).acquire().await.unwrap();
        node.runtime().sleep(Duration::from_secs(4)).await;
        guard.finish().await.unwrap();
    }

    #[test]
    fn traces_are_the_same_with_a_32_bit_long() {
        for redis in [
            SimRedis::one_server(),
            SimRedis::replicas_behind_one_address(),
            SimRedis::sentinels(),
            SimRedis::cluster(),
            SimRedis::quorum(),
            SimRedis::one_server().on_plain_keys(),
        ] {
            let plan = "restart server without data after grant 1".parse().unwrap();
            let sim = Sim::new(1).ttl(Duration::from_secs(30)).on_redis(redis.clone()).plan(plan);
            let run_on = |interpreter| {
                INTERPRETER.set(Ok(interpreter));
                sim.run(take_turns)
            };

            let native = run_on(Interpreter::new(Lua::new()).unwrap());
            let narrow = run_on(with_narrow_long());
            assert_eq!(narrow.coverage.granted, 2, "{redis:?}: {:?}", narrow.findings);
            assert!(narrow.trace == native.trace, "{redis:?}");
        }
    }
}
