# Sourced after common.sh by the scripts that run the previous release, which is the last one in the tests' list.
# shellcheck shell=bash disable=SC2034

read -r previous_version previous_commit < <(
  sed -nE 's/^ +v[0-9_]+: "([^"]+)", commit "([^"]+)".*/\1 \2/p' tests/tests/compat/releases.rs | tail -n 1
) || die "tests/tests/compat/releases.rs lists no release"

# Cargo names this directory to the tests, as CARGO_TARGET_TMPDIR.
mkdir -p "$CARGO_TARGET_DIR/tmp"
previous_program="$(cd "$CARGO_TARGET_DIR/tmp" && pwd)/rollcall-$previous_commit"
