//! The switch to the rules for checks of feature level 8. It is part of the state, so entries from before it keep
//! their effect whenever a node applies them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::State;
use super::tables::{Row, RowFormat};
use crate::digest::DigestFields;
use crate::ids::FeatureLevel;
use crate::tenant_setting::SettingOutcome;

const CHECK_RULES: FeatureLevel = FeatureLevel(8);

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
        (self.0 != CHECK_RULES).then_some("this program does not know these rules")
    }
}

impl State {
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
}
