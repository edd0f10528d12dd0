# Sourced by scripts/test. The steps of the gate, `./scripts/test --all`.
# shellcheck shell=bash

source scripts/lib/python-tools.sh
source scripts/lib/peers.sh
source scripts/lib/rust-sdk.sh
source scripts/lib/site.sh
source scripts/lib/typescript.sh

want_tools_of_the_gate() {
  want_program bind9-dnsutils usr/bin/dig "its tests will be skipped"
  need_manifest_lints
  want_shellcheck
  want_python_sdk_tools
  want_uv || say "uv could not be installed; the test of the wheel will be skipped."
  want_typescript_tools
  want_cargo_deny
  want_proxies_and_promtool
  want_program unbound usr/sbin/unbound "its tests will be skipped"
  want_program dnsmasq-base usr/sbin/dnsmasq "its tests will be skipped"
  want_program prometheus usr/bin/prometheus "its tests will be skipped"
  want_program victoria-metrics usr/bin/victoria-metrics "its tests will be skipped"
  want_kubernetes
  if has_docker; then
    cluster/base-image || say "The tests with containers will be skipped."
  else
    say "No Docker engine answers; the tests with containers will be skipped."
  fi
  want_protolink_sdk
  want_soorma_sdk
  want_a2a_sdks
  want_ard_sdk
  want_registry_clients
  want_mcp_sdk
  want_other_mcp_sdks
  want_search_model
  want_schemathesis
  want_envoy
  want_browser
  want_mdbook || say "mdBook could not be installed from conda-forge; the site will not be built."
  want_system_program java default-jre-headless "the comparison with ZooKeeper will be skipped"
  want_uwsgi
  want_system_program rsync rsync "the tests of nodes on machines will be skipped"
  want_system_program systemd-analyze systemd "the check of the unit will be skipped"
  find_etcd
  find_zookeeper
  find_consul
}

junit=target/nextest/default/junit.xml

end_gate() {
  if [[ -r "$junit" ]]; then
    printf '\n== the ten slowest tests\n'
    sed -nE 's/.*<testcase name="([^"]*)" classname="([^"]*)".* time="([0-9.]*)".*/\3 s  \2 \1/p' "$junit" | sort -rn | awk 'NR <= 10'
  fi
  # The images that the tests share (tests/src/docker.rs).
  if has_docker; then
    docker image ls --format '{{.Repository}}:{{.Tag}}' rollcall-tests | xargs -r docker image rm >/dev/null
  fi
}

run_gate() {
  rm -f "$junit"
  begin_run end_gate
  step "tools"
  need_cargo
  need_nextest
  want_tools_of_the_gate
  step "RocksDB"
  prepare_quick_build
  step "licences and sources of dependencies"
  if command -v cargo-deny >/dev/null; then
    cargo deny --locked check --hide-inclusion-graph licenses bans sources
  else
    skip_step "licences and sources of dependencies" "cargo-deny is not installed"
  fi
  step "the site"
  check_site
  step "build, with Clippy"
  cargo_without_warnings build --workspace --all-targets
  if has_typescript_tools; then build_typescript_sdk; fi
  step "format, lints and types of all files"
  scripts/tools/lint
  step "examples in the documentation"
  cargo test --workspace --doc --locked --quiet
  step "the archives of the Rust SDK"
  check_rust_sdk
  # Not among the tests, because it has time limits and chooses its ports without reserving them.
  step "the demonstration of scripts/run"
  scripts/run --check
  step "tests"
  keep_files_in_memory
  cargo nextest run --workspace --locked --no-fail-fast
}
