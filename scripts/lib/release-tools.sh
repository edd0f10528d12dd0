# Sourced by the scripts that build for other systems. Installs what only they need: a compiler, Rust's library for those systems, an
# emulator, and a tool for profiles. It also tries the program that was built.
# shellcheck shell=bash

# The packages work with this glibc and every later one: Debian 10, Ubuntu 18.10, RHEL 8.
glibc=2.28

tools="${XDG_CACHE_HOME:-$HOME/.cache}/rollcall"

# Zig is a C and C++ compiler that has the headers and symbols of each glibc. cargo-zigbuild lets cargo use it.
need_zig() {
  want_python_tools zig "which compiles for old and other systems" "without it, nothing can be built for them" \
    cargo-zigbuild==0.25.1 ziglang==0.17.1
  [[ -r "$tools/zig/installed" ]] || exit 1
  export CARGO_ZIGBUILD_PYTHON_PATH="$tools/zig/bin/python"
}

# zig_compiler TARGET: prints the path of a C++ compiler for this target.
zig_compiler() {
  local compiler="$tools/zig/bin/c++-$1-$glibc"
  printf '#!/bin/sh\nexec %q zig c++ -- -target %q -fno-sanitize=all "$@"\n' \
    "$tools/zig/bin/cargo-zigbuild" "${1/-unknown/}.$glibc" >"$compiler"
  chmod +x "$compiler"
  say "$compiler"
}

# Lets cargo compile for a target.
need_rust_for() {
  compgen -G "$(rustc --print target-libdir --target "$1")/libstd-*.rlib" >/dev/null && return 0
  say "Installing Rust's library for $1."
  rustup target add "$1" || die "there is no Rust library for $1; it comes from rustup (https://rustup.rs)"
}

# Sets `llvm_profdata` to the tool that converts counts into a profile. It must be of the compiler's version of LLVM.
need_llvm_profdata() {
  llvm_profdata="$(rustc --print target-libdir)/../bin/llvm-profdata"
  [[ ! -x "$llvm_profdata" ]] || return 0
  say "Installing llvm-profdata, which tells the compiler what to optimise."
  rustup component add llvm-tools || die "llvm-profdata is missing; it comes from rustup (https://rustup.rs)"
}

# For ARM64: the tool that strips programs, and an emulator with a glibc that starts them.
need_arm_tools() {
  local missing=()
  command -v aarch64-linux-gnu-objcopy >/dev/null || missing+=(binutils-aarch64-linux-gnu)
  command -v qemu-aarch64 >/dev/null || missing+=(qemu-user)
  [[ -e /usr/aarch64-linux-gnu/lib/ld-linux-aarch64.so.1 ]] || missing+=(libc6-arm64-cross)
  ((${#missing[@]})) || return 0
  say "Installing ${missing[*]} to strip and start the program for ARM64."
  apt_install "${missing[@]}"
}

get_pages() { ! command -v curl >/dev/null || curl --noproxy '*' -fsS -o /dev/null "$1/" -o /dev/null "$1/docs"; }

# try_node [EMULATOR…] PROGRAM: starts a node, registers an instance, and gets the pages that the program contains.
try_node() {
  # Settings for another cluster must not affect this one.
  local rollcall=(env -i "$@") directory port=17900 pid
  directory=$(mktemp -d)
  until is_free "$port" && is_free $((port + 1)); do port=$((port + 2)); done
  "${rollcall[@]}" serve --bootstrap --data-dir "$directory/node" --listen "127.0.0.1:$port" \
    --peer-listen "127.0.0.1:$((port + 1))" >"$directory/log" 2>&1 &
  pid=$!
  if ! {
    "${rollcall[@]}" cluster wait --ready --timeout 120s --endpoint "127.0.0.1:$port" &&
      "${rollcall[@]}" register --id web-1 --name web --url http://127.0.0.1:1 --timeout 60s --endpoint "127.0.0.1:$port" &&
      get_pages "http://127.0.0.1:$port" && kill "$pid" && wait "$pid"
  }; then
    kill -9 "$pid" 2>/dev/null || true
    cat "$directory/log" >&2
    die "a node does not work: $*"
  fi
  rm -r "$directory"
}
