//! Checks the two promises of compatibility. The stored data of every release opens. The previous release works beside
//! this one, as nodes and as clients, and programs that follow its manual keep working, except for those in `breaks`.
//!
//! The recorded files are in `tests/compat`, and the README there describes them. Some tests need the program of the
//! previous release, and report a skip without it.
//!
//! Read `releases`, `release` and `answers` first. Then `data` leads to the tests of stored data, and `upgrade` to those
//! of the previous release.

#[macro_use]
mod releases;

mod answers;
mod backups;
mod breaks;
mod chart;
mod clients;
mod command_line;
mod compose;
mod consensus;
mod consul;
mod data;
mod disclosure;
mod files;
mod founding;
mod graces;
mod metrics;
mod migration;
mod new_clients;
mod openapi;
mod orders;
mod python_sdk;
mod release;
mod requests;
mod secrets;
mod side_by_side;
mod strangers;
mod typescript_sdk;
mod upgrade;
