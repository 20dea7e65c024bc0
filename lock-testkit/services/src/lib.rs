//! Six services as people write them, which know nothing of the testkit. Each has one usual mistake
//! that `wrong` switches on. `tests` has what the harness needs for each.
#![expect(
    missing_docs,
    missing_debug_implementations,
    let_underscore_drop,
    clippy::disallowed_methods,
    clippy::missing_errors_doc,
    reason = "users' code, which takes its time from tokio and makes mistakes"
)]

pub mod bank;
pub mod invoices;
pub mod mailer;
pub mod payment;
pub mod relay;
pub mod shop;
