//! `rollcall sync` registers what a real API server, a real Docker engine and files name.

mod docker;
mod files;
mod kubernetes;
mod sources;
mod syncing;
