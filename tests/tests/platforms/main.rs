//! `rollcall sync` registers what a real API server, a real Docker engine and files name. Their outages reach a real
//! Alertmanager.

mod docker;
mod files;
mod kubernetes;
mod limits;
mod paging;
mod sources;
mod syncing;
