//! The settings that decide how a node gets into a cluster, and where the cluster's first token comes from.

use std::path::PathBuf;

use rollcall_node::FirstToken;
use rollcall_replica::{NodeId, PendingNode, Search, StartMode};
use zeroize::Zeroizing;

use super::{Config, NodeRole, WhenRemoved};
use crate::settings::trimmed;

const TOKEN_FORM: &str = "`rctoken-`, 16 hexadecimal digits, `-` and 64 more, in lower case";

impl Config {
    pub(super) fn check_start(&self, fault: &mut impl FnMut(&str, &str)) {
        if self.bootstrap && !self.join.is_empty() {
            fault("bootstrap", "cannot be combined with join: a node founds a cluster or joins one");
        }
        if let Some(expected) = self.bootstrap_expect {
            self.check_founders(expected, fault);
        }
        if self.when_removed == WhenRemoved::Rejoin && self.join.is_empty() {
            fault("when_removed", "`rejoin` needs the addresses of members in join");
        }
        if let Err((key, message)) = self.given_first_token() {
            fault(key, &message);
        }
    }

    fn check_founders(&self, expected: usize, fault: &mut impl FnMut(&str, &str)) {
        let named = self.join.len();
        if self.bootstrap {
            fault("bootstrap_expect", "cannot be combined with bootstrap, which founds a cluster of this node alone");
        } else if named != expected {
            let message = format!("is {expected}, but join has {named}: it must name exactly the founders");
            fault("bootstrap_expect", &message);
        }
        if let Some((_, twice)) = self.join.iter().enumerate().find(|(at, peer)| self.join[..*at].contains(peer)) {
            fault("join", &format!("names the founder {twice} twice"));
        }
        // Beside other founders, a learner can still join their cluster.
        if self.node_role == NodeRole::Learner && self.join.iter().eq([self.own_peer_address()]) {
            fault("node_role", "must be voter, because this node is the only founder in join");
        }
    }

    pub(super) fn own_peer_address(&self) -> &String {
        self.peer_advertise.as_ref().unwrap_or(&self.peer_listen)
    }

    pub(crate) fn start_mode(&self, pending: PendingNode) -> StartMode {
        let token = self.join_token.as_ref().map(|token| trimmed(token.expose()).to_owned());
        let (peers, founds) = (self.join.clone(), self.bootstrap_expect.is_some());
        let (replaces_lost, rejoins) = (self.replace_lost, self.when_removed == WhenRemoved::Rejoin);
        if self.bootstrap {
            StartMode::Bootstrap
        } else if peers.is_empty() {
            StartMode::Wait(pending)
        } else if founds || replaces_lost || rejoins || peers.contains(self.own_peer_address()) {
            // A list that names this node too is meant to last. After a lost disk, the node must wait to be replaced.
            StartMode::Search(Search { peers, token, founds, replaces_lost, rejoins, pending })
        } else {
            StartMode::Join { peers, token }
        }
    }

    /// The first token, if the operator gave one and the node needs it. The error names the setting, and never has
    /// the token.
    pub(crate) fn given_first_token(&self) -> Result<Option<FirstToken>, (&'static str, String)> {
        let (key, verb, text) = match (&self.first_token, &self.first_token_file) {
            _ if !self.auth => return Ok(None),
            (None, None) => return Ok(None),
            (Some(_), Some(_)) => return Err(("first_token", "cannot be combined with first_token_file".to_owned())),
            (Some(token), None) => ("first_token", "be", token.expose().to_owned()),
            (None, Some(path)) => {
                let unread = |error| ("first_token_file", format!("cannot read {}: {error}", path.display()));
                ("first_token_file", "contain", rollcall_text_file::read(path).map_err(unread)?)
            }
        };
        let token = FirstToken::given(trimmed(&Zeroizing::new(text)));
        token.map(Some).ok_or_else(|| (key, format!("must {verb} a token: {TOKEN_FORM}")))
    }

    /// Whether this node generates the first token if none is given. Only one node does, so that the operator knows
    /// where to look.
    pub(crate) fn generates_first_token(&self, node_id: NodeId) -> bool {
        // `join` may have another name for this node. The first founder gets the first id.
        let place = self.join.iter().position(|founder| founder == self.own_peer_address());
        let is_first = place.map_or(node_id == 1, |place| place == 0);
        self.auth && (self.bootstrap || (self.bootstrap_expect.is_some() && is_first))
    }

    /// The file for a first token that this node generates. None means standard output.
    pub fn generated_token_file(&self) -> Option<PathBuf> {
        self.admin_token_file.clone().or_else(|| self.bootstrap_expect.map(|_| self.data_dir().join("admin.token")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Settings;

    #[test]
    fn start_with_contradicting_settings_is_refused() {
        for (text, fault) in [
            ("bootstrap_expect = 3\njoin = 'a:1,b:1'", "bootstrap_expect: is 3, but join has 2"),
            ("bootstrap_expect = 1\njoin = 'a:1,b:1'", "bootstrap_expect: is 1, but join has 2"),
            ("bootstrap_expect = 0", "bootstrap_expect: must be 1 to"),
            ("bootstrap_expect = 1\nbootstrap = true", "bootstrap_expect: cannot be combined"),
            ("bootstrap_expect = 2\njoin = 'a:1,a:1'", "join: names the founder a:1 twice"),
            ("bootstrap_expect = 1\njoin = '127.0.0.1:7901'\nnode_role = 'learner'", "node_role: must be voter"),
            ("when_removed = 'rejoin'", "when_removed: `rejoin` needs"),
            ("auth = true\nfirst_token = 'hush'", "first_token: must be a token"),
            ("auth = true\nfirst_token_file = 'missing'", "first_token_file: cannot read"),
        ] {
            let settings = Settings::from_toml(&format!("data_dir = 'd'\n{text}")).unwrap();
            let faults = Config::checked(settings).unwrap_err();
            assert!(faults.len() == 1 && faults[0].starts_with(fault) && !faults[0].contains("hush"), "{faults:?}");
        }
    }
}
