//! Tests that take long, need the whole machine, or need another program. `scripts/test` runs them only with `--all`.

mod alert_rules;
mod body_shapes;
mod proxies;
mod stalled_watchers;
