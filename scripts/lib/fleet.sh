# Sourced by scripts/long/overload and scripts/long/outage, after cluster.sh.
# shellcheck shell=bash

directory=""

finish() {
  stop_everything
  [[ -z "$directory" ]] || rm -rf "$directory"/node-[123] "$directory/tls"
}

# Chooses the programs, the ports, and a directory with the given name. The generator must have the given flag.
prepare_fleet() {
  local name=$1 flag=$2 variable
  trap finish EXIT
  if [[ -n "${ROLLCALL_BIN:-}" ]]; then bin=$ROLLCALL_BIN; else build; fi
  generator=${BENCH_ROLLCALL_BIN:-$bin}
  [[ -x "$bin" ]] || die "$bin is no program"
  need_optimised "$bin"
  [[ "$("$generator" bench fleet --help 2>/dev/null)" == *"$flag"* ]] ||
    die "$generator has no \`bench fleet $flag\`; name a newer program by BENCH_ROLLCALL_BIN"
  # Settings for another cluster must not affect this one.
  for variable in "${!ROLLCALL_@}"; do unset "$variable"; done

  # Not in /tmp, which may be in memory, where a flush costs nothing.
  mkdir -p "$CARGO_TARGET_DIR/bench"
  directory=$(mktemp -d "$CARGO_TARGET_DIR/bench/$name-XXXXXX")
  choose_ports
}
