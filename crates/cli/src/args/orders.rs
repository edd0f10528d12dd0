//! `rollcall maintenance | drain`.

use clap::{Args, Subcommand};
use rollcall_api::{OrderFilter, build};

#[derive(Debug, Subcommand)]
pub(crate) enum Maintenance {
    /// Take an instance, a host or a service out of service until `off`. With --host or --name, the order also covers
    /// instances that register later
    On(OrderArgs),
    /// Lift an order, by the same id or filter that gave it
    Off(OrderTarget),
    /// List all orders for maintenance and drain, also for ids that are not registered
    List,
}

#[derive(Args, Debug)]
pub(crate) struct OrderTarget {
    /// Id of one instance
    #[arg(required_unless_present_any = ["host", "name"], conflicts_with_all = ["host", "name", "version"])]
    pub(crate) id: Option<String>,
    /// All instances on one host: that in their URL, or the machine that `rollcall sync` names. Names are not resolved
    #[arg(long)]
    host: Option<String>,
    /// All instances of one service, or with --host those on that host
    #[arg(long, visible_alias = "service")]
    name: Option<String>,
    /// Only this version of the service, or a semver range such as `>=1.2, <2`
    #[arg(long, requires = "name")]
    version: Option<String>,
}

impl From<OrderTarget> for OrderFilter {
    fn from(target: OrderTarget) -> Self {
        build!(OrderFilter { host: target.host, name: target.name, version: target.version })
    }
}

#[derive(Args, Debug)]
pub(crate) struct OrderArgs {
    #[command(flatten)]
    pub(crate) target: OrderTarget,
    /// Reason, which other operators and clients see
    #[arg(long)]
    pub(crate) reason: Option<String>,
    /// Give the order even if --host or --name takes the last offered instances of a service
    #[arg(long)]
    pub(crate) force: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Drain {
    #[command(flatten)]
    pub(crate) order: OrderArgs,
    /// End the drain
    #[arg(long, conflicts_with = "reason")]
    pub(crate) off: bool,
}
