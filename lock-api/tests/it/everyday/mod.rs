//! The types as programs of a first month use them: as text, in structs, in tasks, behind `?`, in
//! files of settings.

mod composing;
mod defaults;
mod errors;
mod leading;
#[cfg(feature = "macros")]
mod measured;
mod requests;
#[cfg(feature = "serde")]
mod settings;
mod shared;
#[cfg(feature = "macros")]
mod sizes;
mod text;
