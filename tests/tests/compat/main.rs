//! Checks that the current program is compatible with release 6e6da21. It opens the release's data, and nodes of both
//! versions form one cluster. Every command, setting, route, field and metric of the release still works.
//!
//! The files of the release are in `tests/compat/6e6da21`, and the README there describes them. Some tests need the
//! release's program. Without it, they are skipped.
//!
//! Read in this order: `release` (the files and the program), `answers` (the comparison), `data`, `upgrade`,
//! `clients`, `command_line`, `openapi`, `metrics`, `side_by_side` and its `requests`.

mod answers;
mod clients;
mod command_line;
mod data;
mod metrics;
mod openapi;
mod release;
mod requests;
mod side_by_side;
mod upgrade;
