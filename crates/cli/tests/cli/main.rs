//! Tests of the program `rollcall`: arguments and environment in, output and exit codes out.

mod about;
mod audit;
mod backups;
mod bindings;
mod checks;
mod client_config;
mod cluster;
mod cluster_init;
mod exit_codes;
mod extended;
mod files;
mod get;
mod json_output;
mod keep_alive;
mod operator;
mod partial_changes;
mod plain_text;
mod removed;
mod rotation;
mod services;
mod settings;
mod sign;
#[expect(dead_code, unreachable_pub, reason = "the tests of clusters share this file, and use all of it")]
#[path = "../../../../tests/src/skip.rs"]
mod skip;
mod startup;
mod static_entries;
mod supervised;
mod support;
mod task;
mod template;
mod three_nodes;
mod tls;
mod trouble;
mod watch;
