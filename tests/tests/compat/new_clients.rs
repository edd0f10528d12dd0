//! Today's SDKs and commands work with the nodes of the last release.

use rollcall_tests::{Missing, run_client_scenarios, skip};

use crate::releases::LAST_RELEASE;

#[tokio::test]
async fn p20_new_clients_outlive_a_node_of_the_last_release() {
    match LAST_RELEASE.program() {
        Ok(old) => run_client_scenarios("need nothing new of the nodes", Some(&old)).await,
        Err(why) => skip("new clients with the release's nodes", Missing::Release(why)),
    }
}
