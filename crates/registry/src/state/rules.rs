//! The rules that only old log entries reach, and the rows that end most of them.
//!
//! A node may replay entries of any release, or get them from its leader. Each must keep its effect, or replicas with
//! different checkpoints would differ. So these rules stay, although no new write meets them. This is their only list.
//! Each rule names the functions that apply it, and its script in `testscripts/old_entries`.
//!
//! # Entries before the rules for checks
//!
//! Feature level 8 changed the rules for checks. A leader puts [`crate::Command::AdoptCheckRules`] at the start of
//! its next entry if the state lacks the row [`AdoptedRules`]. That is also so in a new cluster, so [`State::new`] must
//! not have the row. While [`State::has_check_rules`] is false:
//!
//! - `remove_after_ms` runs for a check by the nodes even if no node has run it, or the tenant's checks are off. The
//!   adoption cancels such removals. In `next_removal` and `set_checks`; script `removal_counts_time_without_checks`.
//! - A lease that a check renews removes its instance even if that check does not run. In `is_parked` and `lapse`;
//!   script `lease_does_not_wait_for_its_check`.
//! - Protection holds back no failure of a silent check, and [`crate::Command::Unanswered`] is refused. In
//!   `begin_hold` and `unanswered`; script `protection_holds_no_failed_check`.
//! - Protection counts leases alone, also those that need no heartbeats. In `silent_in_ms`; script
//!   `protection_counts_only_leases`.
//! - Protection also keeps a lease whose renewing check has failed by an answer. In `lapses_by_answer`; script
//!   `protection_keeps_leases_whose_checks_got_an_answer`.
//! - The deadline of a suspect's check moves by 10 s each time that it is due. In `expire_check`; script
//!   `checks_of_a_suspect_wait_in_steps`.
//! - An unsigned request may change the checks of a signed instance or of its machine, and a new signed registration
//!   inherits them. In `change_health`, `change_machine` and `registered_health`; script
//!   `signatures_do_not_cover_checks`.
//! - Any client may change a machine's check that has no author. In `change_machine`; script
//!   `machine_check_without_an_author_is_open_to_all`.
//! - An instance that gets another URL keeps its checks with their states and secrets. In `registered_health`; script
//!   `checks_stay_at_a_former_address`.
//! - Each new output of a machine's check changes all instances of the machine. In `store_machine` and
//!   `on_its_machine`; script `output_of_a_machine_changes_its_instances`.
//! - Machines and the secrets of checks do not count towards a quota. In `usage`, `secrets_growth` and
//!   `change_machine`; script `machines_and_secrets_take_no_quota`.
//! - The digest lacks the row. Script `digest_is_that_of_the_first_release`.
//!
//! # Entries before the rules for tenants
//!
//! Feature level 11 made new tenants strict. A leader at that level puts [`crate::TenancyCommand::AdoptRules`] at the
//! start of its next entry in the same way. While [`State::has_tenant_rules`] is false, which lasts until an operator
//! finishes the upgrade:
//!
//! - A tenant without a stored mode is open, and the mode `open` is not stored. In `access_mode` and `change_setting`;
//!   script `tenants_keep_their_mode`.
//! - A warning renews a lease only if its check has a URL of its own. Instances keep the lifetimes that earlier releases
//!   gave them, and the adoption changes those. In `renews_lease` and `adopt_lifetimes`; script
//!   `lifetimes_change_with_the_rules`.
//!
//! Until then, checkpoints also keep the form that the previous release reads. They have no [`super::PastDelta`], so
//! each change counts towards the history with its whole instance, and all tenants share one sequence. That changes no
//! outcome.
//!
//! # Forms that nodes no longer write
//!
//! These apply whether or not the rules are adopted. The rows that they leave can outlast any upgrade.
//!
//! - [`crate::Command::SetMaintenance`], below level 7, gives and ends the same order as an operator does. In
//!   `set_maintenance`; script `client_and_operator_share_one_maintenance`.
//! - That command, and [`crate::SettingChange::GiveOrder`] for maintenance, below level 7, leave an order without an
//!   author. A client can end it, and it passes to any service that takes the id. In `give_order`, `keep_orders` and
//!   `apply_client_order`; script `maintenance_without_an_author_is_open_to_all`.
//! - [`crate::WriteScope::Services`], below level 7, covers hidden instances too, and a machine stores it with an
//!   author. In `Actor::may_change` and `Machine::may_change`; script `scope_of_prefixes_covers_hidden_instances`.
//! - [`crate::SettingChange::Dismiss`], at level 9, ends one failure of a service, by a row in the table
//!   `dismissals`. In `dismiss` and `dismissal_of`; script `dismissal_names_one_failure`.
//!
//! Checkpoints below level 7 also have a [`super::WholeChange`] for each change of a load. That needs no rule, and no
//! entry causes it. `tests/model/fleet.rs` restores such a history.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::tables::{Row, RowFormat};
use super::{Options, State};
use crate::digest::DigestFields;
use crate::ids::FeatureLevel;
use crate::tenant_setting::SettingOutcome;

const CHECK_RULES: FeatureLevel = FeatureLevel(8);

const TENANT_RULES: FeatureLevel = FeatureLevel(11);

/// The rules that came with this level are in force.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdoptedRules(pub FeatureLevel);

pub(super) type Rules = BTreeMap<FeatureLevel, AdoptedRules>;

impl Row for AdoptedRules {
    const FORMAT: RowFormat = RowFormat { table: "rules", kind: 95, bytes_max: 256 };

    type Key = FeatureLevel;

    fn key(&self) -> FeatureLevel {
        self.0
    }

    fn key_bytes(key: &FeatureLevel) -> Vec<u8> {
        key.0.to_be_bytes().to_vec()
    }

    fn digest(&self, fields: &mut DigestFields) {
        fields.text("adopted rules");
        fields.number(self.0.0);
    }

    fn fault(&self, _: &State) -> Option<&'static str> {
        (![CHECK_RULES, TENANT_RULES].contains(&self.0)).then_some("this program does not know these rules")
    }
}

impl State {
    /// An empty state that has adopted the rules for checks, as a cluster does with its first entry. A node must begin
    /// with [`Self::new`] instead, because its log says when the rules apply.
    pub fn for_test(options: Options) -> Self {
        let mut state = Self::new(options);
        state.adopt_check_rules();
        state
    }

    /// Whether [`crate::Command::AdoptCheckRules`] was applied.
    pub fn has_check_rules(&self) -> bool {
        self.tables.rules.contains_key(&CHECK_RULES)
    }

    pub(super) fn adopt_check_rules(&mut self) -> SettingOutcome {
        let changed = !self.has_check_rules();
        if changed {
            self.tables.rules.put(AdoptedRules(CHECK_RULES));
            for tenant in self.tenants.keys().cloned().collect::<Vec<_>>() {
                self.review_removals(&tenant);
            }
        }
        SettingOutcome { changed, revision: self.revision }
    }

    /// Whether [`crate::TenancyCommand::AdoptRules`] was applied.
    pub fn has_tenant_rules(&self) -> bool {
        self.tables.rules.contains_key(&TENANT_RULES)
    }

    pub(super) fn adopt_tenant_rules(&mut self) -> bool {
        if self.has_tenant_rules() {
            return false;
        }
        self.store_access_modes(self.tenants_in_use());
        self.tables.rules.put(AdoptedRules(TENANT_RULES));
        self.history.divide_by_tenant();
        for tenant in self.tenants.keys().cloned().collect::<Vec<_>>() {
            self.adopt_lifetimes(&tenant);
        }
        true
    }
}
