# Sourced by the scripts that check and test. Lists what did not run, and decides whether that fails the gate.
# shellcheck shell=bash
#
# Tests and steps append a line for each skip to the file $GATE_SKIPS, with tabs between: the kind of thing that is missing, the test,
# what it left out, and why. With CI=true a skip fails, unless its kind is in the list below or in $GATE_ALLOW_SKIPS.

# A package takes longer to build than the gate may run. The workflow of releases builds it, and runs this test.
always_allowed="package"

remedy() {
  case "$1" in
  tool) say "Run ./scripts/test --all on Debian or Ubuntu with access to PyPI. Its step 'tools' says why an installation failed." ;;
  docker) say "Start a Docker engine with Compose that this user may use. cluster/base-image gets the image." ;;
  root) say "Run the gate as root, on a machine with /dev/net/tun." ;;
  release) say "./scripts/release/build-release builds the previous release from the history of this repository." ;;
  history) say "Run the gate in a clone with the whole history. git fetch --unshallow completes a shallow one." ;;
  package) say "./scripts/package && ./scripts/package --check" ;;
  esac
}

# skip_step WHAT WHY [KIND]: records that a step is left out, because a tool or something of another kind is missing. If nobody keeps a
# list, prints it.
skip_step() {
  if [[ -n "${GATE_SKIPS:-}" ]]; then
    printf '%s\tscripts/test\t%s\t%s\n' "${3:-tool}" "$1" "$2" >>"$GATE_SKIPS"
  else
    say "Skipped $1: $2."
  fi
}

# report_skips ALL_STEPS_PASSED: prints the list. Fails if a skip is not allowed.
report_skips() {
  local kind forbidden=()
  printf '\n== what did not run\n'
  if [[ $1 != true ]]; then
    say "Any step after the one that failed."
  elif [[ ! -s "$GATE_SKIPS" ]]; then
    say "Nothing was skipped."
  fi
  while read -r kind; do
    say "Missing: $kind"
    sort -u "$GATE_SKIPS" | awk -F '\t' -v kind="$kind" '$1 == kind { printf "  %s\n      %s: %s\n", $2, $3, $4 }'
    say "  To run it: $(remedy "$kind")"
    [[ " $always_allowed ${GATE_ALLOW_SKIPS:-} " == *" $kind "* ]] || forbidden+=("$kind")
  done < <(cut -f 1 "$GATE_SKIPS" | sort -u)
  if [[ "${CI:-}" == true ]] && ((${#forbidden[@]})); then
    say "error: CI=true allows no skip for a missing: ${forbidden[*]}"
    return 1
  fi
}
