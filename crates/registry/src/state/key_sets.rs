//! The last key set that a node has fetched from each issuer. So logins work at every node, and after a restart, while
//! the issuer does not answer.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::State;
use super::tables::{Row, RowFormat};
use crate::binding::{Binding, BindingKey, Issuer};
use crate::command::Refusal;
use crate::digest::DigestFields;
use crate::ids::{BindingName, ClusterTime, WallTime};
use crate::tenant_setting::SettingOutcome;

/// A set has a few keys of a few hundred bytes.
pub const KEY_SET_BYTES_MAX: usize = 256 << 10;

/// For how many values of `jwt_jwks_url` the registry keeps a set. It does not know which of them nodes still have.
const SETTINGS_MAX: usize = 8;

/// Where a set comes from. Its keys count for no other origin. The position of a variant is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum KeyOrigin {
    Issuer {
        name: BindingName,
        url: String,
        discovery_url: Option<String>,
        jwks_url: Option<String>,
    },
    /// The SHA-256 of a node's `jwt_jwks_url`, which may contain a password.
    Setting([u8; 32]),
}

impl KeyOrigin {
    /// None if an operator has given the keys.
    pub fn of(name: &BindingName, issuer: &Issuer) -> Option<Self> {
        issuer.jwks.is_none().then(|| Self::Issuer {
            name: name.clone(),
            url: issuer.url.clone(),
            discovery_url: issuer.discovery_url.clone(),
            jwks_url: issuer.jwks_url.clone(),
        })
    }
}

/// What a node reports of one fetch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyFetch {
    pub origin: KeyOrigin,
    pub jwks: Box<str>,
    pub reported_at: ClusterTime,
    /// The real time from the start of the fetch to this report. Cluster time may have stood still meanwhile.
    pub age_ms: u64,
    /// `began_at` of the set that was stored at the start. That one is older, whatever a clock says.
    pub after: Option<WallTime>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchedKeys {
    pub origin: KeyOrigin,
    /// When the fetch began, by the leader's wall clock.
    pub began_at: WallTime,
    pub jwks: Box<str>,
}

impl Row for Arc<FetchedKeys> {
    const FORMAT: RowFormat = RowFormat { table: "key_sets", kind: 94, bytes_max: 2 * KEY_SET_BYTES_MAX };

    type Key = KeyOrigin;

    fn key(&self) -> KeyOrigin {
        self.origin.clone()
    }

    fn key_bytes(key: &KeyOrigin) -> Vec<u8> {
        match key {
            KeyOrigin::Issuer { name, url, discovery_url, jwks_url } => {
                let mut bytes = format!("i{name}").into_bytes();
                for text in [Some(url), discovery_url.as_ref(), jwks_url.as_ref()] {
                    // No text in UTF-8 has these bytes.
                    bytes.push(if text.is_some() { 0xfe } else { 0xff });
                    bytes.extend(text.into_iter().flat_map(|text| text.bytes()));
                }
                bytes
            }
            KeyOrigin::Setting(digest) => [&b"s"[..], digest].concat(),
        }
    }

    fn digest(&self, fields: &mut DigestFields) {
        fields.texts(["key set", &self.jwks]);
        fields.number(self.began_at.0);
        fields.numbers(Self::key_bytes(&self.origin).into_iter().map(u64::from));
    }

    fn fault(&self, _: &State) -> Option<&'static str> {
        (self.jwks.len() > KEY_SET_BYTES_MAX).then_some("it is too large")
    }

    fn bytes(&self) -> usize {
        4_096 + self.jwks.len()
    }
}

impl State {
    pub fn fetched_keys(&self, origin: &KeyOrigin) -> Option<&Arc<FetchedKeys>> {
        self.tables.key_sets.get(origin)
    }

    /// Changes nothing if the stored set is of a later fetch, or if the issuer has changed meanwhile.
    pub(super) fn store_keys(&mut self, fetch: &KeyFetch) -> Result<SettingOutcome, Refusal> {
        let age_ms = fetch.age_ms.saturating_add(fetch.reported_at.ms_until(self.now));
        let began_at = WallTime(self.wall.0.saturating_sub(age_ms));
        let keys = Arc::new(FetchedKeys { origin: fetch.origin.clone(), began_at, jwks: fetch.jwks.clone() });
        if keys.fault(self).is_some() {
            return Err(Refusal::SettingOutOfBounds);
        }
        let stored = self.fetched_keys(&keys.origin).map(|stored| stored.began_at);
        let changed = self.is_in_use(&keys.origin) && (stored == fetch.after || stored < Some(began_at));
        if changed {
            self.tables.key_sets.put(keys);
            self.drop_unused_keys();
        }
        Ok(SettingOutcome { changed, revision: self.revision })
    }

    fn is_in_use(&self, origin: &KeyOrigin) -> bool {
        let KeyOrigin::Issuer { name, .. } = origin else { return true };
        let row = self.tables.bindings.get(&BindingKey::Issuer(name.clone()));
        matches!(row, Some(Binding::Issuer(_, issuer)) if KeyOrigin::of(name, issuer).as_ref() == Some(origin))
    }

    pub(super) fn drop_unused_keys(&mut self) {
        let sets = || self.tables.key_sets.values();
        let of_settings = || sets().filter(|set| matches!(set.origin, KeyOrigin::Setting(_)));
        let oldest = of_settings().min_by_key(|set| set.began_at).filter(|_| of_settings().count() > SETTINGS_MAX);
        let unused: Vec<_> = sets().filter(|set| !self.is_in_use(&set.origin)).chain(oldest).map(Row::key).collect();
        for origin in unused {
            self.tables.key_sets.take(&origin);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Options;
    use crate::binding::BindingCommand;

    /// Reports a fetch at the wall time 100.
    fn store(state: &mut State, origin: &KeyOrigin, began_at: u64, after: Option<u64>) -> bool {
        state.wall = WallTime(100);
        let (reported_at, age_ms, after) = (ClusterTime(0), 100 - began_at, after.map(WallTime));
        let fetch = KeyFetch { origin: origin.clone(), jwks: "{}".into(), reported_at, age_ms, after };
        let changed = state.store_keys(&fetch).unwrap().changed;
        state.assert_consistent();
        changed
    }

    #[test]
    fn older_fetch_never_replaces_a_newer_one() {
        let (mut state, origin) = (State::for_test(Options::default()), KeyOrigin::Setting([0; 32]));
        assert!(store(&mut state, &origin, 20, None));
        assert!(!store(&mut state, &origin, 10, None));
        assert!(store(&mut state, &origin, 30, None));
        assert!(store(&mut state, &origin, 25, Some(30)), "only a clock says that it is older");
        state.now = ClusterTime(20);
        assert!(!store(&mut state, &origin, 40, None), "the report has waited for 20 ms");
    }

    #[test]
    fn keys_count_only_for_the_url_that_gave_them() {
        let name = BindingName::parse("i").unwrap();
        let issuer = Issuer { url: "https://a".into(), ..Issuer::default() };
        let (origin, other) = (KeyOrigin::of(&name, &issuer).unwrap(), || Some("https://b".to_owned()));
        let put = |issuer: Issuer| BindingCommand::Put(Binding::Issuer(name.clone(), issuer.into()));
        for (change, stays) in [
            (put(Issuer { token: Some("new".into()), ..issuer.clone() }), true),
            (put(Issuer { url: "https://b".into(), ..issuer.clone() }), false),
            (put(Issuer { discovery_url: other(), ..issuer.clone() }), false),
            (put(Issuer { jwks_url: other(), ..issuer.clone() }), false),
            (put(Issuer { jwks: Some("{}".into()), ..issuer.clone() }), false),
            (BindingCommand::Remove(BindingKey::Issuer(name.clone())), false),
        ] {
            let mut state = State::for_test(Options::default());
            state.change_binding(&put(issuer.clone())).unwrap();
            assert!(store(&mut state, &origin, 1, None));
            state.change_binding(&change).unwrap();
            assert_eq!(state.fetched_keys(&origin).is_some(), stays, "{change:?}");
            assert_eq!(store(&mut state, &origin, 2, Some(1)), stays, "a late fetch after {change:?}");
        }
    }

    #[test]
    fn p11_only_the_latest_settings_keep_their_sets() {
        let (mut state, origin) = (State::for_test(Options::default()), |n: u8| KeyOrigin::Setting([20 - n; 32]));
        (0..20).for_each(|n| assert!(store(&mut state, &origin(n), n.into(), None)));
        assert!((0..20).filter(|n| state.fetched_keys(&origin(*n)).is_some()).eq(12..20));
    }
}
