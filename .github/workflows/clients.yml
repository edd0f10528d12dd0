# Runs the real client libraries for Go, Java and Node with the manual's settings, and real MCP servers and A2A agents
# by its recipes. This is no part of the gate, because it needs three further package registries, and mostly waits for
# leases and caches.
name: clients
"on":
  schedule:
    - cron: "43 2 * * *"
  workflow_dispatch:
  pull_request:
    paths:
      - .github/workflows/clients.yml
      - cluster/proxy/**
      - crates/agents/**
      - crates/cli/src/command/run*.rs
      - crates/server/src/protocols/consul/**
      - crates/server/src/protocols/envoy/**
      - crates/server/src/protocols/eureka/**
      - crates/server/src/registration/**
      - docs/guides/agents.md
      - docs/guides/clients.md
      - docs/guides/deploy*.md
      - scripts/clients
      - scripts/lib/client-tools.sh
      - sdk/**
      - tests/clients/**

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      # The suites take the SDKs and the recipes of the last release from the history.
      - uses: actions/checkout@v5
        with: {fetch-depth: 0}
      - uses: actions/setup-python@v6
        with: {python-version-file: .python-version}
      - run: rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
      # For RocksDB, and for Go if the runner's is too old.
      - uses: mamba-org/setup-micromamba@v2
        with: {init-shell: none}
      # The gate's workflow fills this cache, and the next step then builds nothing.
      - uses: actions/cache/restore@v4
        with:
          key: release-0.6-ubuntu-24.04
          path: ~/.cache/rollcall/target/tmp
      - run: ./scripts/release/build-release
      - run: ./scripts/clients
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: logs
          path: |
            ~/.cache/rollcall/clients/logs/**/*.log
            ~/.cache/rollcall/clients/logs/*/results.txt
