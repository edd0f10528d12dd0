# Sourced by scripts/test and scripts/check. Prepares a run of tests, and says at its end how it went.
# shellcheck shell=bash

source "$(dirname "${BASH_SOURCE[0]}")/skips.sh"

steps=()
step=""
step_began=0
memory=""

# step TITLE: begins the next step of the run.
step() {
  end_step
  step=$* step_began=$SECONDS
  printf '\n== %s\n' "$step"
}

end_step() {
  [[ -z "$step" ]] || steps+=("$(printf '%5d s  %s' $((SECONDS - step_began)) "$step")")
  step=""
}

# begin_run FUNCTION: however the script ends, it prints the time of each step, lists what was skipped, and calls the function.
begin_run() {
  last_words=$1
  GATE_SKIPS=$(mktemp)
  export GATE_SKIPS
  trap end_run EXIT
}

end_run() {
  local status=$? last_step=$step has_passed=true
  set +e
  ((status == 0)) || has_passed=false
  end_step
  printf '\n== time of each step, %d s in all\n' "$SECONDS"
  printf '%s\n' "${steps[@]}"
  report_skips "$has_passed" || ((status)) || status=1
  "$last_words"
  if ((status == 0)); then
    printf '\nAll steps passed.\n'
  elif $has_passed; then
    printf '\nerror: tests were skipped that must run: see above\n'
  else
    printf '\nerror: this step failed: %s\n' "$last_step"
  fi
  rm -rf "$GATE_SKIPS" "$memory"
  exit "$status"
}

# Nodes flush each write, and on a busy disk a flush takes long. So the tests keep their files in memory, if there is enough of it and
# programs may run there.
keep_files_in_memory() {
  local free
  free=$(df --output=avail /dev/shm 2>/dev/null | tail -n 1) || return 0
  ((free > 4 << 20)) || return 0
  memory=$(mktemp -d /dev/shm/rollcall-XXXXXX) || return 0
  printf '#!/bin/sh\n' >"$memory/program"
  chmod +x "$memory/program"
  if "$memory/program" 2>/dev/null; then export TMPDIR=$memory; fi
}

# The programs that tests in the folders `extended` need.
want_proxies_and_promtool() {
  want_program prometheus usr/bin/promtool "the tests will not check the alerts"
  want_alertmanager
  want_program nginx usr/sbin/nginx "its tests will be skipped"
  want_program haproxy usr/sbin/haproxy "its tests will be skipped"
}

# Debian's build reads its templates from /usr/share, and installing the package would start a server. So it is only unpacked, and
# runs in a mount namespace in which it sees its own /usr/share.
want_alertmanager() {
  local name=prometheus-alertmanager tools="$CARGO_TARGET_DIR/tools"
  local home="$tools/$name.d"
  command -v "$name" >/dev/null && return 0
  [[ -x "$tools/$name" ]] || (
    enter_scratch && download_package "$name" && mkdir -p "$home" && dpkg-deb --extract ./*.deb "$home" || exit
    # shellcheck disable=SC2016 # The inner shell expands these.
    printf '#!/bin/sh\nexec unshare --map-root-user --mount sh -c %s %q "$@"\n' \
      "'"'mount --bind "$0/usr/share" /usr/share && exec "$0/usr/bin/'$name'" "$@"'"'" "$home" >"$tools/$name"
    chmod +x "$tools/$name"
  ) >/dev/null 2>&1 || say "$name could not be downloaded; the tests of paging will be skipped."
  [[ ! -x "$tools/$name" ]] || export PATH="$tools:$PATH"
}

# cargo_without_warnings ARGUMENT…: a quick build that fails for a warning of the compiler or of Clippy. Other scripts compile the same
# crates and tolerate warnings, but cargo repeats these when it finds nothing to compile.
cargo_without_warnings() {
  local build=(cargo "$@" --locked) messages
  has_clippy || die "Clippy is missing; rustup component add clippy installs it"
  "${build[@]}"
  messages=$("${build[@]}" --quiet --message-format json)
  ! grep -qF '"level":"warning"' <<<"$messages" || die "the compiler gave warnings: see above"
}

# package_in DIRECTORY…: prints the name of each package.
package_in() {
  local directory
  for directory; do sed -n '/^name = /{s/.*"\(.*\)"/\1/p;q}' "$directory/Cargo.toml"; done
}
