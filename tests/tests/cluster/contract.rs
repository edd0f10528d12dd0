//! The SDKs and the commands follow the rules of a client. The claims are in `tests/contract/scenarios`.

#[tokio::test]
async fn p9_p19_p20_clients_pass_all_scenarios() {
    rollcall_tests::run_client_scenarios("", None).await;
}
