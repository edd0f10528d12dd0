//! The table of issuers and binding rules.

use super::State;
use super::tables::{Row, RowFormat};
use crate::binding::{Binding, BindingCommand, BindingKey, BindingRule, ISSUERS_MAX, Issuer, RULES_MAX};
use crate::command::Refusal;
use crate::digest::{DigestFields, hash_row};
use crate::ids::BindingName;
use crate::tenant_setting::SettingOutcome;

impl Row for Binding {
    const FORMAT: RowFormat = RowFormat { table: "bindings", kind: 60, bytes_max: 128 << 10 };

    type Key = BindingKey;

    fn key(&self) -> BindingKey {
        match self {
            Self::Issuer(name, _) => BindingKey::Issuer(name.clone()),
            Self::Rule(name, _) => BindingKey::Rule(name.clone()),
        }
    }

    fn key_bytes(key: &BindingKey) -> Vec<u8> {
        match key {
            BindingKey::Issuer(name) => format!("i{name}").into_bytes(),
            BindingKey::Rule(name) => format!("r{name}").into_bytes(),
        }
    }

    fn digest(&self, fields: &mut DigestFields) {
        fields.text("binding");
        self.texts().into_iter().for_each(|text| fields.optional_text(text));
    }

    fn fault(&self, _: &State) -> Option<&'static str> {
        (!self.is_within_bounds()).then_some("it is too large")
    }

    fn bytes(&self) -> usize {
        self.size() + 128
    }
}

impl State {
    /// By name.
    pub fn issuers(&self) -> impl Iterator<Item = (&BindingName, &Issuer)> {
        self.tables.bindings.values().filter_map(|row| match row {
            Binding::Issuer(name, issuer) => Some((name, &**issuer)),
            Binding::Rule(..) => None,
        })
    }

    /// By name.
    pub fn binding_rules(&self) -> impl Iterator<Item = (&BindingName, &BindingRule)> {
        self.tables.bindings.values().filter_map(|row| match row {
            Binding::Rule(name, rule) => Some((name, &**rule)),
            Binding::Issuer(..) => None,
        })
    }

    /// Changes whenever an issuer or a rule changes.
    pub fn bindings_fingerprint(&self) -> u128 {
        self.tables.bindings.fingerprint()
    }

    /// Changes whenever this rule or its issuer changes.
    pub fn rule_fingerprint(&self, name: &BindingName, rule: &BindingRule) -> u128 {
        let keys = rule.issuer().cloned().map(BindingKey::Issuer).into_iter().chain([BindingKey::Rule(name.clone())]);
        keys.filter_map(|key| self.tables.bindings.get(&key)).map(hash_row).fold(0, u128::wrapping_add)
    }

    pub(super) fn change_binding(&mut self, command: &BindingCommand) -> Result<SettingOutcome, Refusal> {
        let changed = match command {
            BindingCommand::Put(row) => {
                self.check_binding(row)?;
                self.tables.bindings.put(row.clone()).as_ref() != Some(row)
            }
            BindingCommand::Remove(key) => {
                if let BindingKey::Issuer(issuer) = key {
                    let own = self.binding_rules().filter(|(_, rule)| rule.issuer() == Some(issuer));
                    for rule in own.map(|(name, _)| BindingKey::Rule(name.clone())).collect::<Vec<_>>() {
                        self.tables.bindings.take(&rule);
                    }
                }
                self.tables.bindings.take(key).is_some()
            }
        };
        self.drop_unused_keys();
        Ok(SettingOutcome { changed, revision: self.revision })
    }

    fn check_binding(&self, row: &Binding) -> Result<(), Refusal> {
        let (count, max, issuer) = match row {
            Binding::Issuer(..) => (self.issuers().count(), ISSUERS_MAX, None),
            Binding::Rule(_, rule) => (self.binding_rules().count(), RULES_MAX, rule.issuer()),
        };
        let lacks = |key: BindingKey| !self.tables.bindings.contains_key(&key);
        if !row.is_within_bounds() || issuer.cloned().map(BindingKey::Issuer).is_some_and(lacks) {
            return Err(Refusal::SettingOutOfBounds);
        }
        if count >= max && lacks(row.key()) {
            return Err(Refusal::TooManySettings { max: max as u32 });
        }
        Ok(())
    }
}
