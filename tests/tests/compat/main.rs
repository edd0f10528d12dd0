//! Checks that the current program is compatible with each release. It opens the release's data, and nodes of both
//! versions form one cluster. Every command, setting, route, field and metric of the release still works, and so do
//! programs that use its SDKs.
//!
//! The files of the releases are in `tests/compat`, and the README there describes them. Some tests need the release's
//! program. Without it, they are skipped.
//!
//! Read in this order: `releases` (the list), `release` (the files and the program), `answers` (the comparison), `data`,
//! `upgrade`, `clients`, `backups`, `command_line`, `openapi`, `metrics`, `side_by_side` and its `requests`, the SDKs.

#[macro_use]
mod releases;

mod answers;
mod backups;
mod chart;
mod clients;
mod command_line;
mod compose;
mod consensus;
mod consul;
mod data;
mod founding;
mod graces;
mod members;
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
mod typescript_sdk;
mod upgrade;
