# Checks for each change that the program compiles for macOS. For a release, or if you start it by hand, it also builds the
# packages on a Mac and tries them there.
name: macos
"on":
  pull_request:
  push:
    branches: [main]
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with: {python-version-file: .python-version}
      - run: rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
      - run: ./scripts/tools/check-macos

  packages:
    if: github.ref_type == 'tag' || github.event_name == 'workflow_dispatch'
    runs-on: macos-15
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
      - uses: astral-sh/setup-uv@v7
      # This ends with a trial of `rollcall dev` and `rollcall run` from the wheel, and of a node from the archive.
      - run: ./scripts/package
      - uses: actions/upload-artifact@v4
        with:
          name: macos
          path: |
            dist/rollcall-*-macos.tar.gz
            dist/rollcall_registry-*.whl
