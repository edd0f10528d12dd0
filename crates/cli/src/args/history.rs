//! `rollcall history`.

use clap::Args;
use jiff::Timestamp;

use super::times::parse_time;
use super::{FilterFlags, Freshness};

#[derive(Args, Debug)]
pub(crate) struct History {
    /// Earliest time: 2026-11-26T22:00:00Z, a local time such as "2026-11-26 22:00", `22:00` or `yesterday`, or an age
    /// such as `12h`
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub(crate) since: Option<Timestamp>,
    /// Latest time, in the same forms
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub(crate) until: Option<Timestamp>,
    /// Only the changes of this instance
    #[arg(long)]
    pub(crate) id: Option<String>,
    #[command(flatten)]
    pub(crate) filters: FilterFlags,
    /// Maximum number of changes, 1 to 1,000 [default: 50]
    #[arg(long, help_heading = "Paging")]
    pub(crate) limit: Option<u32>,
    /// Revision that the previous page printed at its end
    #[arg(long, value_name = "REVISION", help_heading = "Paging")]
    pub(crate) before_revision: Option<u64>,
    #[command(flatten)]
    pub(crate) freshness: Freshness,
}
