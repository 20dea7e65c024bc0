//! The bytes of the call of a script.

/// A call by the script's digest. If the server does not know that, the same words follow its text.
pub(super) struct Call {
    bytes: Vec<u8>,
    words: usize,
    /// Where the number of keys begins.
    rest: usize,
}

impl Call {
    pub(super) fn new(digest: &str, keys: &[impl AsRef<str>], args: &[&[u8]]) -> Self {
        let words = 3 + keys.len() + args.len();
        let keys_and_args =
            || keys.iter().map(|key| key.as_ref().as_bytes()).chain(args.iter().copied());
        // With room for the lengths and line ends.
        let room: usize = keys_and_args().map(|word| word.len() + 16).sum();
        let mut bytes = Vec::with_capacity(96 + room);
        push_length(&mut bytes, b'*', words);
        bytes.extend_from_slice(b"$7\r\nEVALSHA\r\n");
        push_word(&mut bytes, digest.as_bytes());
        let rest = bytes.len();
        push_word(&mut bytes, itoa::Buffer::new().format(keys.len()).as_bytes());
        keys_and_args().for_each(|word| push_word(&mut bytes, word));
        Self { bytes, words, rest }
    }

    pub(super) fn by_digest(&self) -> Vec<u8> {
        self.bytes.clone()
    }

    pub(super) fn by_text(&self, text: &str) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.bytes.len() + text.len());
        push_length(&mut bytes, b'*', self.words);
        push_word(&mut bytes, b"EVAL");
        push_word(&mut bytes, text.as_bytes());
        bytes.extend_from_slice(&self.bytes[self.rest..]);
        bytes
    }
}

/// Appends the number of a command's words (`*`), or the length of one of them (`$`).
fn push_length(bytes: &mut Vec<u8>, kind: u8, length: usize) {
    bytes.push(kind);
    bytes.extend(itoa::Buffer::new().format(length).bytes());
    bytes.extend_from_slice(b"\r\n");
}

fn push_word(bytes: &mut Vec<u8>, word: &[u8]) {
    push_length(bytes, b'$', word.len());
    bytes.extend_from_slice(word);
    bytes.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn calls_are_encoded_as_by_the_redis_crate(
            [digest, text] in any::<[String; 2]>(),
            keys in vec(any::<String>(), 0..12),
            args in vec(vec(any::<u8>(), 0..120), 0..12),
        ) {
            let args: Vec<_> = args.iter().map(Vec::as_slice).collect();
            let expected = |command, script| {
                let mut command = redis::cmd(command);
                command.arg(script).arg(keys.len()).arg(&keys).arg(&args).get_packed_command()
            };
            let call = Call::new(&digest, &keys, &args);
            prop_assert_eq!(call.by_digest(), expected("EVALSHA", &digest));
            prop_assert_eq!(call.by_text(&text), expected("EVAL", &text));
        }
    }
}
