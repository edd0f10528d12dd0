//! The distinct names and versions of a tenant.

use crate::ids::TenantId;
use crate::state::State;

/// A field whose distinct values the index has in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextField {
    LowerCaseName,
    Version,
}

impl State {
    /// The values of a field in order, from `first` on. Hidden and offline instances count too.
    pub fn texts_from(&self, tenant: &TenantId, field: TextField, first: &str) -> impl Iterator<Item = &str> {
        self.index(tenant).into_iter().flat_map(move |index| index.texts_from(field, first))
    }
}
