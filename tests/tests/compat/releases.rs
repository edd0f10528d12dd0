//! The list of releases. A new one is a line here, and its files in `tests/compat/COMMIT`.

use crate::release::Release;

macro_rules! releases {
    ($($name:ident: $version:literal, commit $commit:literal, level $level:literal;)+) => {
        pub(crate) const RELEASES: &[Release] = &[$(Release { version: $version, commit: $commit, level: $level }),+];

        /// Makes a test for each release from an `async fn(Release)`. So they run at once, and fail apart.
        macro_rules! for_each_release {
            ($test:ident) => {
                mod $test {
                    $(#[tokio::test]
                    async fn $name() {
                        super::$test(super::Release { version: $version, commit: $commit, level: $level }).await;
                    })+
                }
            };
        }
    };
}

// Oldest first. `scripts/release/build-release` reads these lines too.
releases! {
    v0_1: "0.1.0", commit "6e6da21", level 5;
    v0_2: "0.2.0", commit "bacd0dd4", level 6;
    v0_3: "0.3.0", commit "c0a7fbf0", level 7;
    v0_4: "0.4.0", commit "1da849ce", level 8;
    v0_5: "0.5.0", commit "7aa480f7", level 9;
    v0_6: "0.6.0", commit "ec0e6e57", level 10;
}

pub(crate) const V0_2: Release = RELEASES[1];
pub(crate) const V0_3: Release = RELEASES[2];
pub(crate) const V0_4: Release = RELEASES[3];

/// The releases whose data has interrupted founders.
pub(crate) const SINCE_0_3: &[Release] = RELEASES.split_at(2).1;

/// The releases whose data has used graces, held failures, and a disk that lost data.
pub(crate) const SINCE_0_4: &[Release] = RELEASES.split_at(3).1;

/// The releases whose data has services that are down, and orders for filters.
pub(crate) const SINCE_0_5: &[Release] = RELEASES.split_at(4).1;

/// The releases whose data has the folders of `cluster init`, and a cache file of the Python SDK.
pub(crate) const SINCE_0_6: &[Release] = RELEASES.split_at(5).1;

/// The previous release: the only one that runs beside the current program.
pub(crate) const LAST_RELEASE: Release = RELEASES[RELEASES.len() - 1];
