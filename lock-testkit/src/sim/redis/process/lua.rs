//! Runs scripts in Lua 5.1, which is the version in Redis.

use std::{cell::RefCell, collections::BTreeMap, mem};

use mlua::{Function, Lua, Table, Value, Variadic};

use super::{
    Process,
    resp::{Bytes, Reply, text},
};

/// What Redis gives a script. Its argument runs a command.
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
    digests: BTreeMap<Bytes, Bytes>,
    compiled: BTreeMap<Bytes, Function>,
}

thread_local! {
    static INTERPRETER: RefCell<mlua::Result<Interpreter>> = RefCell::new(Interpreter::new());
    /// The process whose script runs.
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
        let list = |words: &[Bytes]| {
            let each = words.iter().map(|word| lua.create_string(word));
            lua.create_sequence_from(each.collect::<mlua::Result<Vec<_>>>()?)
        };
        from_lua(call.call((compiled.get(digest), list(keys)?, list(args)?))?)
    });
    RUNNING.with_borrow_mut(|running| mem::swap(running, process));
    reply
}

fn with_interpreter<T>(
    work: impl FnOnce(&mut Interpreter) -> mlua::Result<T>,
) -> Result<T, String> {
    let done = INTERPRETER.with_borrow_mut(|it| work(it.as_mut().map_err(|error| error.clone())?));
    done.map_err(|error| format!("ERR {}", error.to_string().replace(['\r', '\n'], " ")))
}

impl Interpreter {
    fn new() -> mlua::Result<Self> {
        let lua = Lua::new();
        // Nearly all that lives is compiled scripts, which need not be marked again so often.
        lua.gc_inc(400, 400, 0);
        let run = lua.create_function(|lua, words: Variadic<Value>| {
            let words = words.iter().map(word).collect::<mlua::Result<Vec<_>>>()?;
            to_lua(lua, RUNNING.with_borrow_mut(|process| process.call_from_script(&words)))
        })?;
        let call = lua.load(PRELUDE).call(run)?;
        Ok(Self { lua, call, digests: BTreeMap::new(), compiled: BTreeMap::new() })
    }
}

/// An argument of a command. Lua's own text for a number has only 14 digits.
fn word(value: &Value) -> mlua::Result<Bytes> {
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
        Reply::Array(all) | Reply::Push(all) => {
            let table = lua.create_table_with_capacity(all.len(), 0)?;
            for reply in all {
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
    let each = table.sequence_values().map(|value| from_lua(value?));
    each.collect::<mlua::Result<_>>().map(Reply::Array)
}

/// If a script has failed, its error keeps the code of the command that was refused.
fn with_code(error: String) -> String {
    let Some(cause) = error.strip_prefix("script: ") else { return error };
    let has_code = cause.bytes().take(3).all(|letter| letter.is_ascii_uppercase());
    format!("{}{cause} script: on @user_script", if has_code { "" } else { "ERR " })
}
