//! Predicts whether a program would fail to start, without running it. Unclear cases pass.

use std::{
    env,
    ffi::OsStr,
    fs::{self, File},
    io::{self, Read as _},
    os::unix::ffi::OsStrExt as _,
    path::Path,
    process::{Command, Stdio},
};

use rustix::{
    fs::{Access, AtFlags, CWD, accessat},
    io::Errno,
};

/// How many bytes of a `#!` line Linux reads.
const MAX_SHEBANG_LENGTH: u64 = 256;

/// How many nested interpreters are checked. An interpreter can be a script, or even name itself.
const MAX_INTERPRETER_DEPTH: u8 = 4;

/// Fails as the start of this program would: it or its interpreter is missing or not executable.
pub(in crate::run) fn check_program(name: &OsStr) -> io::Result<()> {
    search(name, MAX_INTERPRETER_DEPTH)
}

/// The same for the program with which a shell's text begins, if all of the text depends on it. The
/// error comes with the name of that program.
pub(in crate::run) fn check_shell_text(
    shell: &OsStr,
    text: &str,
) -> Result<(), (String, io::Error)> {
    let Some(name) = first_program(text) else { return Ok(()) };
    match check_program(name.as_ref()) {
        Err(error) if name.contains('/') || is_unknown_to(shell, name) => Err((name.into(), error)),
        _ => Ok(()),
    }
}

/// Looks for a program in `PATH`, unless its name has a `/`.
fn search(name: &OsStr, depth: u8) -> io::Result<()> {
    if name.as_bytes().contains(&b'/') {
        return check_file(name.as_ref(), depth);
    }
    let Some(path) = env::var_os("PATH") else { return Ok(()) };

    let mut failure = io::Error::from(Errno::NOENT);
    let files = env::split_paths(&path).map(|folder| folder.join(name));
    for file in files.filter(|file| !name.is_empty() && file.exists()) {
        match check_file(&file, depth) {
            Ok(()) => return Ok(()),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

fn check_file(file: &Path, depth: u8) -> io::Result<()> {
    if !fs::metadata(file)?.is_file() {
        return Err(Errno::ACCESS.into());
    }
    if accessat(CWD, file, Access::EXEC_OK, AtFlags::EACCESS) == Err(Errno::ACCESS) {
        return Err(Errno::ACCESS.into());
    }

    let (Some(depth), Some(line)) = (depth.checked_sub(1), interpreter_line(file)) else {
        return Ok(());
    };
    let mut words = line.split([' ', '\t']).filter(|word| !word.is_empty());
    let Some(interpreter) = words.next() else { return Ok(()) };

    let in_interpreter = |name: &str, error: io::Error| {
        io::Error::new(error.kind(), format!("its interpreter {name}: {error}"))
    };
    check_file(interpreter.as_ref(), depth).map_err(|error| in_interpreter(interpreter, error))?;
    match (interpreter.ends_with("/env"), words.next(), words.next()) {
        (true, Some(name), None) if !name.starts_with('-') && !name.contains('=') => {
            search(name.as_ref(), depth).map_err(|error| in_interpreter(name, error))
        }
        _ => Ok(()),
    }
}

/// What follows `#!` in the first line of a script. A carriage return is a part of it.
fn interpreter_line(file: &Path) -> Option<String> {
    let mut start = Vec::new();
    File::open(file).ok()?.take(MAX_SHEBANG_LENGTH).read_to_end(&mut start).ok()?;
    let line = &start[..start.iter().position(|byte| *byte == b'\n')?];
    String::from_utf8(line.strip_prefix(b"#!")?.to_vec()).ok()
}

/// The first word of a shell's text, if it means itself and no other command runs in its place.
fn first_program(text: &str) -> Option<&str> {
    let text = text.trim();
    let rest = text.replace("&&", "").replace(">&", "");
    if rest.contains([';', '&', '\n', '(', '`']) || rest.contains("||") {
        return None;
    }

    let name = text.split([' ', '\t']).find(|word| !matches!(*word, "" | "exec"))?;
    let is_plain =
        name.chars().all(|character| character.is_alphanumeric() || "/._-+".contains(character));
    (is_plain && !name.starts_with('-')).then_some(name)
}

/// Whether a shell has no command of this name either. One that does not follow POSIX says no.
fn is_unknown_to(shell: &OsStr, name: &str) -> bool {
    let mut lookup = Command::new(shell);
    lookup.args(["-c", &format!("command -v export && ! command -v {name}")]);
    let status = lookup.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status();
    status.is_ok_and(|status| status.success())
}
