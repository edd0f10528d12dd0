# Runs the real client libraries for Go, Java and Node with the manual's settings. This is no part of the gate, because it
# needs three further package registries, and mostly waits for leases and caches.
name: clients
"on":
  schedule:
    - cron: "43 2 * * *"
  workflow_dispatch:
  pull_request:
    paths:
      - .github/workflows/clients.yml
      - cluster/proxy/**
      - crates/server/src/protocols/consul/**
      - crates/server/src/protocols/envoy/**
      - crates/server/src/protocols/eureka/**
      - docs/guides/clients.md
      - scripts/clients
      - scripts/lib/client-tools.sh
      - tests/clients/**

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install 1.95.0 --profile minimal && rustup default 1.95.0
      # For RocksDB, and for Go if the runner's is too old.
      - uses: mamba-org/setup-micromamba@v2
        with: {init-shell: none}
      - run: ./scripts/clients
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: logs
          path: |
            ~/.cache/rollcall/clients/logs/**/*.log
            ~/.cache/rollcall/clients/logs/*/results.txt
