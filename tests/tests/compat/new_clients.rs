//! Today's SDKs and commands work with the nodes of the last release, and with those of 0.4, which name no members.

use rollcall_tests::{Missing, run_client_scenarios, skip};

use crate::release::Release;
use crate::releases::{LAST_RELEASE, V0_4};

#[tokio::test]
async fn p20_new_clients_outlive_a_node_of_the_last_release() {
    run_scenarios(LAST_RELEASE).await;
}

#[tokio::test]
async fn p20_new_clients_outlive_a_node_of_0_4() {
    run_scenarios(V0_4).await;
}

async fn run_scenarios(release: Release) {
    match release.program() {
        Ok(old) => run_client_scenarios("need nothing new of the nodes", Some(&old)).await,
        Err(why) => skip("new clients with the release's nodes", Missing::Release(why)),
    }
}
