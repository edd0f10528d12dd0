# Sourced by the scripts that build for other systems. Installs what only they need: a compiler, Rust's library for those systems, an
# emulator, and a tool for profiles. It also tries the program that was built.
# shellcheck shell=bash

# The packages work with this glibc and every later one: Debian 10, Ubuntu 18.10, RHEL 8.
glibc=2.28

tools="${XDG_CACHE_HOME:-$HOME/.cache}/rollcall"

# Zig is a C and C++ compiler that has the headers and symbols of each glibc. cargo-zigbuild lets cargo use it.
need_zig() {
  want_python_tools zig "which compiles for old and other systems" "without it, nothing can be built for them" \
    cargo-zigbuild==0.24.0 ziglang==0.17.0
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

has_rust_for() { compgen -G "$("${RUSTC:-rustc}" --print target-libdir --target "$1")/libstd-*.rlib" >/dev/null; }

# Lets cargo compile for a target. If rustup cannot download Rust's library for it, takes a whole Rust from Debian, or for macOS
# from conda-forge.
need_rust_for() {
  unset RUSTC
  has_rust_for "$1" && return 0
  say "Installing Rust's library for $1."
  if command -v rustup >/dev/null && timeout 300 rustup target add "$1" >/dev/null 2>&1; then return 0; fi
  if [[ $1 == *-apple-darwin ]]; then
    from_conda_forge_as "rust-$1" "because rustup cannot download that library" rustc rust=1.96.0 "rust-std-$1=1.96.0" ||
      die "there is no Rust library for $1; install rustup, micromamba, mamba or conda"
    export RUSTC="$tools/rust-$1/bin/rustc"
    return
  fi
  export RUSTC="$tools/rust/bin/rustc"
  [[ -x "$RUSTC" ]] && has_rust_for "$1" && return 0
  say "rustup cannot download it, so this build uses Rust from Debian: 150 MB, once."
  if ! { unpack_rust "$tools/rust" >"$tools/rust.log" 2>&1 && has_rust_for "$1"; }; then
    tail -n 5 "$tools/rust.log" >&2
    die "there is no Rust library for $1"
  fi
}

# Unpacks Debian's Rust with its libraries, without installing it, and writes a script that starts it.
unpack_rust() (
  home=$1 apt=()
  enter_scratch || return
  use_debian forky amd64 arm64 || return
  # The compiler's own libraries, and Rust's libraries for both processors. The linker is Zig's.
  mapfile -t packages < <("${apt[@]}" install -s --no-install-recommends rustc libstd-rust-dev:arm64 |
    awk '$1 == "Inst" && ($2 ~ /^(rustc|lib[^:]*)$/ && $2 !~ /san[0-9]+$|^libgcc-.*dev$|^libc6-dev$/ || $2 == "libstd-rust-dev:arm64") { print $2 }')
  "${apt[@]}" download "${packages[@]}" || return
  rm -rf "$home" && mkdir -p "$home/bin" || return
  for package in *.deb; do dpkg-deb -x "$package" "$home" || return; done
  loader=$(echo "$home"/usr/lib/*/ld-linux-*.so.*)
  printf '#!/bin/sh\nexec %q --library-path %q %q --sysroot %q "$@"\n' \
    "$loader" "${loader%/*}" "$home/usr/bin/rustc" "$home/usr" >"$home/bin/rustc"
  chmod +x "$home/bin/rustc"
)

# Sets `llvm_profdata` to the tool that converts counts into a profile. It must be of the compiler's version of LLVM.
need_llvm_profdata() {
  local major
  llvm_profdata="$(rustc --print target-libdir)/../bin/llvm-profdata"
  [[ ! -x "$llvm_profdata" ]] || return 0
  major=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
  if ! command -v "llvm-profdata-$major" >/dev/null; then
    say "Installing llvm-profdata, which tells the compiler what to optimise."
    if command -v rustup >/dev/null && timeout 300 rustup component add llvm-tools >/dev/null 2>&1; then return 0; fi
    apt_install --no-install-recommends "llvm-$major"
  fi
  llvm_profdata="llvm-profdata-$major"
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
