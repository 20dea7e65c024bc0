//! Reads a certificate or a key, which a setting gives as PEM text or as the path of a file.

use std::fmt;

use leasehold::{Error, Result, setting};

/// No key is shorter in base64: an Ed25519 key has 64 characters, as has a line of PEM.
const MIN_ENCODED_KEY: usize = 60;

/// A longer value is no path that somebody typed.
const MAX_SHOWN_PATH: usize = 255;

/// The certificates of a backend's settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Certificates {
    /// `None` for the system's and the web's roots.
    pub root: Option<Pem>,
    /// The client's certificate and its key.
    pub identity: Option<(Pem, Pem)>,
}

/// Certificates or a key. Neither its errors nor its `Debug` output show the content.
#[derive(Clone, PartialEq, Eq)]
pub struct Pem {
    /// The setting that gave it.
    pub(super) field: &'static str,
    pub(super) content: Vec<u8>,
    pub(super) file: Option<String>,
}

impl Pem {
    /// Takes `given` itself if it is PEM text, and otherwise reads the file at that path.
    ///
    /// # Errors
    /// [`Invalid`](leasehold::ErrorKind::Invalid) if the file can't be read.
    pub fn read(field: &'static str, given: &[u8]) -> Result<Self> {
        let given = String::from_utf8_lossy(given);
        let given = setting::trim(&given);
        match Self::is_text(given) {
            true => Ok(Self { field, content: tidy(given.as_bytes()), file: None }),
            false => Self::from_file(field, given),
        }
    }

    /// Whether a setting's value is PEM text rather than a path.
    #[must_use]
    pub fn is_text(given: &str) -> bool {
        given.contains("-----BEGIN")
    }

    pub(super) fn from_file(field: &'static str, path: &str) -> Result<Self> {
        let content = setting::read_file(path).map_err(|error| {
            let bound = format!("PEM, or the path of a PEM file that can be read ({error})");
            // The value may be a key in another encoding, even in the setting for a certificate.
            let is_path = !field.ends_with("key")
                && !may_be_key(path)
                && path.len() <= MAX_SHOWN_PATH
                && !path.contains(char::is_control);
            match is_path {
                true => Error::invalid(field, path, bound),
                false => Error::unreadable(field, path, bound),
            }
        })?;

        // A key may be in DER form, as libpq allows.
        let is_text = Self::is_text(&String::from_utf8_lossy(&content));
        let content = if is_text { tidy(&content) } else { content };
        Ok(Self { field, content, file: Some(path.to_owned()) })
    }
}

impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pem")
            .field("field", &self.field)
            .field("file", &self.file)
            .finish_non_exhaustive()
    }
}

/// Whether a text that should be a path may contain a private key, so that no error may show it.
#[must_use]
pub fn may_be_key(text: &str) -> bool {
    let is_base64 = |character: char| character.is_ascii_alphanumeric() || "+/".contains(character);
    // A long path is base64 too, but rarely has all of these.
    let classes = [char::is_ascii_digit, char::is_ascii_lowercase, char::is_ascii_uppercase];
    let is_mixed = |run: &str| classes.iter().all(|is_in| run.chars().any(|char| is_in(&char)));

    let mut runs = text.split(|character| !is_base64(character));
    runs.any(|run| run.len() >= MIN_ENCODED_KEY && is_mixed(run))
}

/// Undoes what editors, environment files and `cat` do to PEM text: byte-order marks, escaped
/// newlines, indentation, and two blocks on one line. Also renames OpenSSL's other labels for a
/// certificate, which the parser would skip.
fn tidy(pem: &[u8]) -> Vec<u8> {
    let text = String::from_utf8_lossy(pem).replace('\u{feff}', "");
    let text = text.replace("\\r", "").replace("\\n", "\n");
    let text = text.replace("----------BEGIN", "-----\n-----BEGIN");
    let text = text.replace(" TRUSTED CERTIFICATE-", " CERTIFICATE-");
    let text = text.replace(" X509 CERTIFICATE-", " CERTIFICATE-");
    text.lines().map(setting::trim).collect::<Vec<_>>().join("\n").into_bytes()
}
