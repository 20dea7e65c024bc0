//! Six services as people write them, which know nothing of the testkit. Each has one usual mistake
//! that `wrong` switches on. The file of the same name one folder up has its tests.
#![expect(let_underscore_drop, reason = "one of the mistakes")]

pub(crate) mod bank;
pub(crate) mod invoices;
pub(crate) mod mailer;
pub(crate) mod payment;
pub(crate) mod relay;
pub(crate) mod shop;
