//! Six typical services, which don't depend on the testkit. Each has one common bug, which `buggy`
//! enables. Their tests are in the files of the same names in the parent directory.
#![expect(let_underscore_drop, reason = "one of the mistakes")]

pub(crate) mod bank;
pub(crate) mod invoices;
pub(crate) mod mailer;
pub(crate) mod payment;
pub(crate) mod relay;
pub(crate) mod shop;
