//! Reads RESP, the protocol of Redis.
//!
//! Numbers, strings and lists, of which the answers of scripts consist, are read here. What is rare
//! is only delimited, and left to the parser of the `redis` crate.

use std::iter;

use redis::{ErrorKind, PushKind, RedisError, RedisResult, Value};

/// How deep lists may be nested. Dropping a deeper one could overflow the stack.
const DEPTH: usize = 100;

/// The room for unread bytes that is kept after a long answer.
const KEPT: usize = 64 * 1024;

/// Reads values from bytes that arrive in pieces of any size.
#[derive(Debug, Default)]
pub(crate) struct Parser {
    bytes: Vec<u8>,
    /// How many of them are read.
    read: usize,
    /// The lists that have begun, the innermost last.
    open: Vec<List>,
}

/// An array, set, map or push message, or a value with attributes.
#[derive(Debug)]
struct List {
    kind: u8,
    length: usize,
    parts: Vec<Value>,
}

enum Element {
    Value(Value),
    Begin(List),
}

impl Parser {
    pub(crate) fn feed(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// The next value, once it has arrived whole. Nothing can be read after an error.
    pub(crate) fn next(&mut self) -> RedisResult<Option<Value>> {
        while let Some((element, size)) = element(&self.bytes[self.read..])? {
            self.read += size;
            match (element, self.open.last_mut()) {
                (Element::Value(value), None) => return Ok(Some(value)),
                (Element::Value(value), Some(list)) => list.parts.push(value),
                (Element::Begin(list), _) => self.open.push(list),
            }
            if self.open.len() > DEPTH {
                return Err(malformed("lists are nested too deep"));
            }
            while let Some(whole) = self.open.pop_if(|list| list.parts.len() == list.length) {
                let Some(outer) = self.open.last_mut() else { return Ok(Some(whole.into())) };
                outer.parts.push(whole.into());
            }
        }
        self.bytes.drain(..self.read);
        self.read = 0;
        if self.bytes.is_empty() {
            self.bytes.shrink_to(KEPT);
        }
        Ok(None)
    }
}

/// The first element of these bytes, with its size. `None` if more of it must arrive.
fn element(bytes: &[u8]) -> RedisResult<Option<(Element, usize)>> {
    let Some(&kind) = bytes.first() else { return Ok(None) };
    // What speaks another protocol may never send a line end.
    if !matches!(kind, b':' | b'$' | b'*') && !b"~%>|!=_+-,#(".contains(&kind) {
        return Err(malformed("an answer begins with an unknown type"));
    }
    let Some(end) = bytes.windows(2).position(|two| two == b"\r\n") else { return Ok(None) };
    let (line, mut size) = (&bytes[1..end], end + 2);
    let value = match kind {
        b':' => Value::Int(number(line)?),
        b'_' => Value::Nil,
        b'$' | b'*' if line == b"-1" => Value::Nil,
        b'$' | b'!' | b'=' => {
            let Some((text, rest)) = bytes[size..].split_at_checked(length(line)?) else {
                return Ok(None);
            };
            size += text.len() + 2;
            match rest.first_chunk() {
                None => return Ok(None),
                Some(b"\r\n") if kind == b'$' => Value::BulkString(text.to_vec()),
                Some(b"\r\n") => redis::parse_redis_value(&bytes[..size])?,
                Some(_) => return Err(malformed("a string is longer than it says")),
            }
        }
        b'*' | b'~' | b'>' | b'%' | b'|' => {
            return Ok(Some((Element::Begin(List::new(kind, length(line)?)), size)));
        }
        _ => redis::parse_redis_value(&bytes[..size])?,
    };
    Ok(Some((Element::Value(value), size)))
}

fn number(line: &[u8]) -> RedisResult<i64> {
    let (sign, digits) = match line {
        [b'-', digits @ ..] => (-1, digits),
        [b'+', digits @ ..] | digits => (1, digits),
    };
    let number = digits.iter().try_fold(0_i64, |number, digit| {
        let digit = char::from(*digit).to_digit(10)?;
        number.checked_mul(10)?.checked_add(sign * i64::from(digit))
    });
    number.filter(|_| !digits.is_empty()).ok_or_else(|| malformed("a number is expected"))
}

fn length(line: &[u8]) -> RedisResult<usize> {
    usize::try_from(number(line)?).map_err(|_| malformed("a length is negative"))
}

#[cold]
pub(super) fn malformed(why: &'static str) -> RedisError {
    (ErrorKind::Parse, why).into()
}

impl List {
    fn new(kind: u8, count: usize) -> Self {
        let length = match kind {
            b'%' => count.saturating_mul(2),
            b'|' => count.saturating_mul(2).saturating_add(1),
            _ => count,
        };
        // A length that is only claimed gets little memory.
        Self { kind, length, parts: Vec::with_capacity(length.min(256)) }
    }
}

impl From<List> for Value {
    fn from(List { kind, mut parts, .. }: List) -> Self {
        let pairs = |parts: Vec<Self>| {
            let mut parts = parts.into_iter();
            iter::from_fn(|| parts.next().zip(parts.next())).collect()
        };
        match kind {
            b'~' => Self::Set(parts),
            b'%' => Self::Map(pairs(parts)),
            // Attributes are remarks on the value that follows them.
            b'|' => parts.pop().unwrap_or_default(),
            b'>' => {
                let name = parts.drain(..parts.len().min(1)).next();
                let kind = match name.as_ref().and_then(crate::reply::text).unwrap_or_default() {
                    "message" => PushKind::Message,
                    "subscribe" => PushKind::Subscribe,
                    "unsubscribe" => PushKind::Unsubscribe,
                    other => PushKind::Other(other.to_owned()),
                };
                Self::Push { kind, data: parts }
            }
            _ => Self::Array(parts),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, sample::select};

    use super::*;

    /// All values of these bytes, if they arrive in pieces of this size.
    fn read(bytes: &[u8], piece: usize) -> RedisResult<Vec<Value>> {
        let (mut parser, mut values) = (Parser::default(), Vec::new());
        for piece in bytes.chunks(piece) {
            parser.feed(piece);
            while let Some(value) = parser.next()? {
                values.push(value);
            }
        }
        Ok(values)
    }

    fn bulk(text: &[u8]) -> Vec<u8> {
        [format!("${}\r\n", text.len()).as_bytes(), text, b"\r\n"].concat()
    }

    fn any_value() -> impl Strategy<Value = Vec<u8>> {
        let rare = [
            "_",
            ":+1",
            "$-1",
            "*-1",
            "+OK",
            "+PONG",
            "-NOSCRIPT no",
            "-NEW code",
            ",1.5",
            "#t",
            "(12",
            "=8\r\ntxt:a\r\nb",
            "!7\r\nERR a\nb",
            ">2\r\n$9\r\nsubscribe\r\n:1",
            ">2\r\n+unsubscribe\r\n:0",
            ">2\r\n$7\r\nmessage\r\n_",
            ">1\r\n+new",
            ">0",
        ];
        let single = prop_oneof![
            select(rare.to_vec()).prop_map(|text| format!("{text}\r\n").into_bytes()),
            prop_oneof![any::<i64>(), Just(i64::MIN)]
                .prop_map(|it| format!(":{it}\r\n").into_bytes()),
            vec(select(b"\r\n$1\xff".to_vec()), 0..12).prop_map(|it| bulk(&it)),
        ];
        single.prop_recursive(4, 32, 4, |part| {
            (select(vec!['*', '~', '%']), vec(part, 0..5)).prop_map(|(kind, parts)| {
                let width = if kind == '%' { 2 } else { 1 };
                let count = parts.len() / width;
                [format!("{kind}{count}\r\n").into_bytes(), parts[..count * width].concat()]
                    .concat()
            })
        })
    }

    proptest! {
        #[test]
        fn values_are_read_as_by_the_redis_crate_however_they_are_cut(
            values in vec(any_value(), 1..4),
            piece in 1..80_usize,
        ) {
            let expected: Vec<_> =
                values.iter().map(|it| redis::parse_redis_value(it).unwrap()).collect();
            prop_assert_eq!(read(&values.concat(), piece).unwrap(), expected);
        }
    }

    #[test]
    fn attributes_are_left_out() {
        let read = read(b"*2\r\n|1\r\n+ttl\r\n:3\r\n:1\r\n:2\r\n", 1).unwrap();
        assert_eq!(read, [Value::Array(vec![Value::Int(1), Value::Int(2)])]);
    }

    #[test]
    fn what_is_not_resp_is_an_error_at_once() {
        let deep = "*1\r\n".repeat(DEPTH + 1);
        let numbers =
            [":\r\n", ":-\r\n", ":1x\r\n", ":9223372036854775808\r\n", "$-2\r\n", "%-1\r\n"];
        for bytes in ["H", "\x15", "$1\r\nabc", "#?\r\n", &deep].into_iter().chain(numbers) {
            let error = read(bytes.as_bytes(), 3).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Parse, "{bytes:?}");
        }
    }

    #[test]
    fn neither_a_claimed_length_nor_a_long_answer_keeps_memory() {
        for kind in ['*', '%', '|', '$'] {
            assert_eq!(read(format!("{kind}{}\r\n", i32::MAX).as_bytes(), 64).unwrap(), []);
        }
        let mut parser = Parser::default();
        parser.feed(&bulk(&vec![0; 4 * KEPT]));
        assert!(parser.next().unwrap().is_some() && parser.next().unwrap().is_none());
        assert!(parser.bytes.capacity() <= KEPT);
    }
}
