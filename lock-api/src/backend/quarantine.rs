//! What a query may return during a quarantine, in which the server may lack leases.
//!
//! A lease that the server shows is reported, but its absence does not prove that the key is free.

use std::time::Duration;

use crate::{
    Contention, ContentionReason, Cursor, Effect, Error, ErrorKind, KeyPage, KeyState, KeySummary,
    ListRequest, ListedKey, Result, Revoked,
};

/// The error of a query that can't know whether a key is free, for at most this long.
pub(crate) fn unknown_for(quarantine: Duration) -> Error {
    let message = "the server is in quarantine after a start, a flush or a failover, and may not \
                   show all leases yet";
    unavailable(Effect::None, message.to_owned(), quarantine)
}

fn unavailable(effect: Effect, message: String, quarantine: Duration) -> Error {
    let held = Contention {
        retry_after: Some(quarantine),
        ..Contention::because(ContentionReason::Quarantine)
    };
    Error::new(ErrorKind::Unavailable, effect, message).with_held(held)
}

/// The server's response to a query about one key.
pub trait QueryResponse: Sized {
    /// Whether the caller gets this response unchanged even during a quarantine.
    fn is_conclusive(&self) -> bool;

    /// What the caller gets if this much of a quarantine remains, which may be zero.
    ///
    /// # Errors
    ///
    /// Fails during a quarantine if missing leases could make the response wrong.
    fn given(self, quarantine: Duration) -> Result<Self> {
        if quarantine.is_zero() || self.is_conclusive() {
            return Ok(self);
        }
        Err(unknown_for(quarantine))
    }
}

impl QueryResponse for KeyState {
    fn is_conclusive(&self) -> bool {
        self.is_locked()
    }
}

impl QueryResponse for Revoked {
    /// Even an exclusive lease proves nothing: the server may have lost its release, and the next
    /// holder's lease, which then returns.
    fn is_conclusive(&self) -> bool {
        false
    }

    fn given(self, quarantine: Duration) -> Result<Self> {
        if quarantine.is_zero() {
            return Ok(self);
        }
        if self.leases == 0 {
            return Err(unknown_for(quarantine));
        }
        let message = format!(
            "revoked {} of the key's leases, but others may return: a server in quarantine may not \
             show all leases yet",
            self.leases
        );
        Err(unavailable(Effect::Unknown, message, quarantine))
    }
}

impl QueryResponse for KeySummary {
    fn is_conclusive(&self) -> bool {
        self.exclusive.is_some()
    }

    fn given(self, quarantine: Duration) -> Result<Self> {
        if quarantine.is_zero() || self.is_conclusive() {
            Ok(self)
        } else if self.is_locked() {
            Ok(Self { quarantine, ..self })
        } else {
            Err(unknown_for(quarantine))
        }
    }
}

/// The state of a listing, which its cursor stores in front of the backend's position.
///
/// A listing that meets a quarantine goes on, so that an operator sees what the server has. It then
/// starts over instead of ending, and that pass fails until the quarantine is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listing {
    /// No page was read during a quarantine.
    Complete,
    /// A page may have missed keys.
    Incomplete,
    /// The second pass.
    Repeated,
}

impl Listing {
    /// The state of the request's listing, and the backend's position unless a pass begins.
    #[must_use]
    pub fn of(request: &ListRequest) -> (Self, Option<&str>) {
        let Some(cursor) = request.cursor().map(Cursor::as_str) else {
            return (Self::Complete, None);
        };
        if let Some(position) = cursor.strip_prefix(Self::Repeated.prefix()) {
            return (Self::Repeated, (!position.is_empty()).then_some(position));
        }
        match cursor.strip_prefix(Self::Incomplete.prefix()) {
            Some(position) => (Self::Incomplete, Some(position)),
            None => (Self::Complete, Some(cursor)),
        }
    }

    /// The page with these keys, which were read while this much of a quarantine remained. `next`
    /// is the backend's next position.
    ///
    /// # Errors
    ///
    /// Fails during a quarantine if the listing has nothing new to show.
    pub fn page(
        self,
        keys: Vec<ListedKey>,
        next: Option<String>,
        quarantine: Duration,
    ) -> Result<KeyPage> {
        let state = if quarantine.is_zero() {
            self
        } else if self == Self::Repeated || (keys.is_empty() && next.is_none()) {
            return Err(unknown_for(quarantine));
        } else {
            Self::Incomplete
        };

        let next = match next {
            Some(position) => Some([state.prefix(), &position].concat()),
            None => (state == Self::Incomplete).then(|| Self::Repeated.prefix().to_owned()),
        };
        Ok(KeyPage { keys, next: next.map(Cursor::new) })
    }

    const fn prefix(self) -> &'static str {
        match self {
            Self::Complete => "",
            Self::Incomplete => "incomplete:",
            Self::Repeated => "repeated:",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lists a backend whose two pages are empty. `quarantines` has the seconds that remain at each
    /// call. Returns the numbers of the pages that were read, with an `x` for an error.
    fn list(quarantines: &[u64]) -> String {
        let mut request = ListRequest::new("").unwrap();
        let mut read = String::new();
        for seconds in quarantines {
            let (listing, position) = Listing::of(&request);
            let next = position.is_none().then(|| "2".to_owned());
            match listing.page(Vec::new(), next, Duration::from_secs(*seconds)) {
                Ok(page) => {
                    read += position.unwrap_or("1");
                    let Some(next) = page.next else { return read };
                    request = request.after(next);
                }
                Err(_) => read += "x",
            }
        }
        panic!("the listing has not ended: {read}");
    }

    #[test]
    fn listing_ends_only_after_a_pass_without_quarantine() {
        assert_eq!(list(&[0, 0]), "12");
        assert_eq!(list(&[1, 0, 0, 0]), "1212");
        assert_eq!(list(&[1, 0, 1, 1, 0, 1, 0]), "12xx1x2");
        assert_eq!(list(&[0, 1, 0]), "1x2");
    }
}
