//! The connection that receives what other processes have done to this one's waiters and leases.

use leasehold::{Effect, Error, ErrorKind, observe::backend::Link as Purpose};

use super::{Dialer, Link, redial::Redial};
use crate::inbox::Inbox;

/// Listens until it is dropped. While it can't, waiters poll.
pub(super) async fn listen(dialer: &Dialer, inbox: &Inbox) {
    let mut redial = Redial::new(dialer, Purpose::Subscription);
    loop {
        redial.pause().await;
        let subscribe = |mut link: Link| async move {
            link.script(&format!("LISTEN {}", inbox.client)).await.map(|()| link)
        };
        let link = dialer.dial(subscribe).await;
        redial.attempted(link.as_ref().err());
        inbox.listening.send_replace(Some(link.as_ref().map(drop).map_err(Error::clone)));
        let Ok(mut link) = link else { continue };
        redial.works();
        inbox.notify_may_have_missed();
        while let Some(message) = link.notification().await {
            inbox.deliver(&message);
        }
        let ended = Error::new(ErrorKind::Unavailable, Effect::None, "connection closed");
        redial.failed(&ended);
        inbox.listening.send_replace(Some(Err(ended)));
        inbox.notify_may_have_missed();
    }
}
