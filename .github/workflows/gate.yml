# Runs the gate for each pull request and each commit of main. The workflow of releases calls it too.
name: gate
"on":
  pull_request:
  push:
    branches: [main]
  workflow_call:

permissions:
  contents: read

jobs:
  # For rolling upgrades. A release never changes, so its program is built again only if the cache has lost it.
  previous-release:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - id: cache
        uses: actions/cache@v4
        with:
          # Change this key with each release. Otherwise the tests miss the program, and that fails the gate.
          key: release-0.6-ubuntu-24.04
          path: ~/.cache/rollcall/target/tmp
      - if: steps.cache.outputs.cache-hit != 'true'
        uses: actions/checkout@v5
        with: {fetch-depth: 0}
      - if: steps.cache.outputs.cache-hit != 'true'
        run: |
          rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
          ./scripts/release/build-release
      - uses: actions/upload-artifact@v4
        with:
          name: previous-release
          path: ~/.cache/rollcall/target/tmp

  test:
    needs: previous-release
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      # Tests of compatibility read the previous release from the history.
      - uses: actions/checkout@v5
        with: {fetch-depth: 0}
      - uses: actions/setup-python@v6
        with: {python-version-file: .python-version}
      - run: rustup toolchain install 1.100.1 --profile default && rustup default 1.100.1
      # For RocksDB, Consul, Helm and Kubernetes.
      - uses: mamba-org/setup-micromamba@v2
        with: {init-shell: none}
      - uses: actions/download-artifact@v5
        with: {name: previous-release, path: ~/.cache/rollcall/target/tmp}
      - run: chmod +x ~/.cache/rollcall/target/tmp/rollcall-*
      # Network faults and the full disk need root.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run
