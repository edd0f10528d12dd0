//! Finds instances by a part of their name or version. It compares distinct texts, and reads only the instances that
//! have a matching one.

use rollcall_registry::{Instance, InstanceView, Lookup, Revision, TextField};

use crate::caller::Caller;
use crate::node::Node;
use crate::read::history::{HistoryCursor, Progress};
use crate::read::readers::pause;
use crate::read::view::Search;

/// How many texts or changes to read under one lock.
const READ_MAX: usize = 1_024;

/// Each page looks all matching texts up again. With more, the answer is long, and a scan is no dearer.
const TEXTS_MAX: usize = 1_024;

/// Further parts hardly narrow a search.
const PARTS_MAX: usize = 3;

impl Node {
    /// Like [`Self::find_all`], if `fits` accepts only instances whose name or version, in lower case, contains each of
    /// `parts`.
    pub async fn find_by_name_parts(
        &self,
        by: &Caller,
        search: Search,
        parts: &[&str],
        count_max: usize,
        fits: impl Fn(&Instance) -> bool,
    ) -> Option<(Vec<InstanceView>, Revision)> {
        let mut cursor = self.read(by, |view| HistoryCursor::at_end(view.state));
        let mut lookups = Vec::new();
        // The index lacks the texts of other clusters.
        if !search.is_federated() {
            for part in parts.iter().take(PARTS_MAX) {
                lookups.extend(self.texts_containing(by, part).await);
            }
        }
        if !lookups.is_empty() {
            let mut narrow = search.clone();
            lookups.extend(narrow.query.filter.lookup.take());
            narrow.query.filter.lookup = Some(Lookup::All(lookups));
            let found = self.find_all(by, narrow.clone(), count_max, &fits).await?;
            // A new text may have come after the texts were read.
            let is_missed = |new: &Instance| {
                new.tenant == by.tenant && search.filter().matches(new) && fits(new) && !narrow.filter().matches(new)
            };
            let mut has_missed = false;
            let progress = self.read(by, |view| {
                cursor.advance(view.state, READ_MAX, |change| {
                    has_missed |= change.after.is_some_and(|after| is_missed(after));
                })
            });
            if progress == Progress::CaughtUp && !has_missed {
                return Some(found);
            }
        }
        self.find_all(by, search, count_max, fits).await
    }

    /// None if there are too many.
    async fn texts_containing(&self, by: &Caller, part: &str) -> Option<Lookup> {
        let mut found = Vec::new();
        for field in [TextField::LowerCaseName, TextField::Version] {
            let mut next = Some(String::new());
            while let Some(first) = next {
                next = self.read(by, |view| {
                    let mut texts = view.state.texts_from(&by.tenant, field, &first);
                    found.extend(texts.by_ref().take(READ_MAX).filter_map(|text| match field {
                        TextField::LowerCaseName => text.contains(part).then(|| Lookup::NameInAnyCase(text.into())),
                        TextField::Version => {
                            text.to_lowercase().contains(part).then(|| Lookup::Version(text.into()))
                        }
                    }));
                    texts.next().map(str::to_owned)
                });
                if found.len() > TEXTS_MAX {
                    return None;
                }
                pause().await;
            }
        }
        Some(Lookup::Any(found))
    }
}
