//! Backends and services that are right, each in a way that is easily taken for wrong: no check
//! raises an alarm.

mod programs;
mod services;
mod slow;
