# Looks for known vulnerabilities in the libraries of Cargo.lock. This is no part of the gate, because a new advisory would then
# fail a change that has nothing to do with it. The workflow of releases calls it too.
name: advisories
"on":
  schedule:
    - cron: "17 4 * * *"
  pull_request:
    paths: [Cargo.lock, deny.toml]
  workflow_call:

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with: {python-version-file: .python-version}
      - run: rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
      # For cargo-deny.
      - uses: mamba-org/setup-micromamba@v2
        with: {init-shell: none}
      - run: ./scripts/tools/advisories
