#![doc = include_str!("../README.md")]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod credentials;
mod failure_detector;
mod severity;
pub mod tls;
pub mod variables;

pub use credentials::{
    Credentials, CredentialsProvider, explain_rejected_password, expose_credentials,
};
pub use failure_detector::{
    DIAL_INTERVAL, FailureDetector, HeldLeases, PROBE_DELAY, PROMPT_REACTION, SILENCE_TIMEOUT,
    Timeout, wait_for_late_response,
};
pub use severity::Severity;

#[cfg(test)]
mod tests {
    use super::*;

    /// The backends export these types, or have them in their own public ones.
    #[test]
    fn shared_types_are_send_and_sync() {
        fn assert_send_sync<T: Send + Sync + Unpin>() {}

        assert_send_sync::<Credentials>();
        assert_send_sync::<CredentialsProvider>();
        assert_send_sync::<FailureDetector>();
        assert_send_sync::<Severity>();
        assert_send_sync::<Timeout>();
        assert_send_sync::<tls::Certificates>();
        assert_send_sync::<tls::Pem>();
    }
}
