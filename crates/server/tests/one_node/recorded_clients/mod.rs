//! Replays what other systems' clients have sent in one ordinary life. `scripts/clients` runs the libraries
//! themselves, which the gate cannot install.
//!
//! The recordings are those of Spring Cloud in the versions of their names, HashiCorp's `consul/api` 1.34.5, go-kit
//! 0.13.0 with fargo 1.4.0, Kratos 2.8.3, gRPC for Go 1.85.0, MCP's SDK for Go 1.8.0, mcp-go 1.6.0, and the npm
//! packages `consul` 2.0.1 and `eureka-js-client` 4.5.0. `recording` describes their format.

mod lives;
mod recording;
mod xds;

use lives::{Registry, assert_life, assert_mcp_session};

macro_rules! recorded {
    ($name:literal) => {
        include_str!(concat!($name, ".jsonl"))
    };
}

const SPRING_BY_EUREKA: &[&str] = &["10.0.0.5:orders:8080", ""];

#[tokio::test]
async fn spring_cloud_netflix_5_1() {
    assert_life(recorded!("spring-cloud-netflix-5.1.0"), Registry::Eureka, SPRING_BY_EUREKA).await;
}

#[tokio::test]
async fn spring_cloud_netflix_4_3() {
    assert_life(recorded!("spring-cloud-netflix-4.3.0"), Registry::Eureka, SPRING_BY_EUREKA).await;
}

#[tokio::test]
async fn spring_cloud_consul_5_1() {
    assert_life(recorded!("spring-cloud-consul-5.1.0"), Registry::Consul, &["orders-8080", ""]).await;
}

#[tokio::test]
async fn spring_cloud_consul_4_3() {
    assert_life(recorded!("spring-cloud-consul-4.3.0"), Registry::Consul, &["orders-8080", ""]).await;
}

#[tokio::test]
async fn hashicorps_client_for_go() {
    assert_life(recorded!("go-consul-api"), Registry::Consul, &["orders-1", ""]).await;
}

#[tokio::test]
async fn go_kit_by_consul() {
    assert_life(recorded!("go-kit-consul"), Registry::Consul, &["orders-8080", ""]).await;
}

#[tokio::test]
async fn go_kit_by_eureka_in_json() {
    assert_life(recorded!("go-kit-eureka-json"), Registry::Eureka, &["orders-8080", ""]).await;
}

#[tokio::test]
async fn go_kit_by_eureka_in_xml() {
    assert_life(recorded!("go-kit-eureka-xml"), Registry::Eureka, &["orders-8080", ""]).await;
}

#[tokio::test]
async fn fargo_at_amazon() {
    assert_life(recorded!("go-fargo-amazon"), Registry::Eureka, &["i-0abc", ""]).await;
}

#[tokio::test]
async fn kratos() {
    assert_life(recorded!("go-kratos-eureka"), Registry::Eureka, &["127.0.0.1:ORDERS:8080", ""]).await;
}

#[tokio::test]
async fn consul_from_npm() {
    let lists = ["billing-1", "billing-1 billing-2", "billing-2", ""];
    assert_life(recorded!("npm-consul"), Registry::Consul, &lists).await;
}

#[tokio::test]
async fn eureka_js_client() {
    let lists = ["localhost", "", "localhost", "", "orders-1", ""];
    assert_life(recorded!("npm-eureka-js-client"), Registry::Eureka, &lists).await;
}

#[tokio::test]
async fn mcp_sdk_for_go() {
    assert_mcp_session(recorded!("go-mcp-sdk")).await;
}

#[tokio::test]
async fn mcp_go() {
    assert_mcp_session(recorded!("go-mcp-go")).await;
}

#[tokio::test]
async fn grpc_for_go() {
    xds::assert_stream(recorded!("go-grpc-xds")).await;
}
