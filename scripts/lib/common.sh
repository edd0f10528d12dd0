# Sourced by the other scripts. Finds the tools that they need, and installs missing ones.
# shellcheck shell=bash

# All checkouts share one target directory, so the crates from crates.io are compiled once for each profile.
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/rollcall/target}"

checkout_root=$(CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)

source "$(dirname "${BASH_SOURCE[0]}")/conda.sh"

say() { printf '%s\n' "$*"; }

die() {
  printf 'error: %s\n' "$*" >&2
  exit 1
}

# Moves a subshell into a new directory, which is removed when it ends.
enter_scratch() {
  scratch=$(mktemp -d) || return
  trap 'rm -rf "$scratch"' EXIT
  cd "$scratch" || return
}

# Whether a port on loopback is free.
is_free() { ! (exec 3<>"/dev/tcp/127.0.0.1/$1") 2>/dev/null; }

need_cargo() {
  if ! command -v cargo >/dev/null && [[ -r "$HOME/.cargo/env" ]]; then
    # shellcheck source=/dev/null
    source "$HOME/.cargo/env"
  fi
  command -v cargo >/dev/null || die "cargo is missing; install Rust from https://rustup.rs and try again"
}

has_libclang() {
  local directory
  [[ -n "${LIBCLANG_PATH:-}" ]] && return 0
  for directory in /usr/lib/llvm*/lib /usr/lib64 /usr/lib64/llvm*/lib /usr/lib/*-linux-gnu /usr/lib /usr/local/lib \
    /opt/homebrew/opt/llvm/lib /usr/local/opt/llvm/lib /Library/Developer/CommandLineTools/usr/lib; do
    # Not libclang-cpp.so, which bindgen cannot use.
    compgen -G "$directory/libclang.so*" >/dev/null && return 0
    compgen -G "$directory/libclang-[0-9]*.so*" >/dev/null && return 0
    compgen -G "$directory/libclang.dylib" >/dev/null && return 0
  done
  return 1
}

has_cxx() { command -v c++ >/dev/null || command -v g++ >/dev/null || command -v clang++ >/dev/null; }

# RocksDB needs a C++ compiler, and bindgen needs libclang to read its headers.
need_native_tools() {
  local missing=()
  has_libclang || missing+=(libclang-dev)
  has_cxx || missing+=(g++)
  ((${#missing[@]})) || return 0
  command -v apt-get >/dev/null ||
    die "libclang or a C++ compiler is missing; install them (Fedora: clang-devel gcc-c++, Alpine: clang-dev g++, macOS: xcode-select --install)"
  say "Installing ${missing[*]} for RocksDB."
  apt_install "${missing[@]}"
}

# Installs Debian packages. Prints the output of apt only if it fails.
apt_install() {
  local as_root=() log
  if ((EUID != 0)); then
    command -v sudo >/dev/null || die "missing: $*; as root, run: apt-get install $*"
    as_root=(sudo)
  fi
  log=$(mktemp)
  if ! {
    "${as_root[@]}" apt-get update -q &&
      "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -q "$@"
  } >"$log" 2>&1; then
    cat "$log" >&2
    die "could not install $*"
  fi
  rm -f "$log"
}

need_nextest() {
  local home="${XDG_CACHE_HOME:-$HOME/.cache}/rollcall/cargo-nextest"
  export PATH="$PATH:$home/bin"
  cargo nextest --version >/dev/null 2>&1 && return 0
  from_conda_forge cargo-nextest 0.9 "which runs the tests" && return 0
  say "Compiling cargo-nextest, which runs the tests (a few minutes, once)."
  env -u CARGO_TARGET_DIR cargo install --quiet --locked --debug --root "$home" cargo-nextest@0.9.143
}

# want_program PACKAGE PATH WITHOUT: gets an optional program from a Debian package. If that fails, prints WITHOUT, the consequence.
# Unpacks the package instead of installing it, because the installation may start a server.
want_program() {
  local package=$1 path=$2 without=$3 tools="$CARGO_TARGET_DIR/tools" name
  name=$(basename "$path")
  command -v "$name" >/dev/null && return 0
  if [[ ! -x "$tools/$name" ]] && command -v apt-get >/dev/null && command -v dpkg-deb >/dev/null; then
    unpack_program "$package" "$path" "$tools" >/dev/null 2>&1 || say "$name could not be downloaded; $without."
  fi
  [[ ! -x "$tools/$name" ]] || export PATH="$tools:$PATH"
}

# want_system_program NAME PACKAGE WITHOUT: as want_program, for a program that works only if its package is installed.
want_system_program() {
  command -v "$1" >/dev/null && return 0
  if command -v apt-get >/dev/null && { ((EUID == 0)) || sudo -n true 2>/dev/null; }; then
    say "Installing $2."
    (apt_install --no-install-recommends "$2") && return 0
  fi
  say "$1 is missing (as root: apt-get install $2); $3."
}

download_package() { apt-get download -q "$1" || { ((EUID == 0)) && apt-get update -q && apt-get download -q "$1"; }; }

# Prints the path of the Python that .python-version names. If this machine has none, a newer python3 serves.
find_python() (
  # The programs of pyenv choose their version by the working directory, which a script may have changed.
  cd "$checkout_root" && wanted=$(<.python-version) || return
  for name in "python$wanted" python3; do
    "$name" -c "import sys; sys.exit(1) if sys.version_info < (${wanted/./, }) else print(sys.executable)" 2>/dev/null && return
  done
  say "Python $wanted or newer is missing." >&2
  return 1
)

# has_current_python HOME: whether this environment has the version of Python that make_python would give it now.
has_current_python() {
  local python
  python=$(find_python 2>/dev/null) && [[ "$("$1/bin/python" --version 2>/dev/null)" == "$("$python" --version)" ]]
}

# make_python HOME: creates an environment with pip. Debian's Python gets pip from a separate package, which this only unpacks.
make_python() (
  home=$1
  python=$(find_python) || return
  ! "$python" -c 'import ensurepip' 2>/dev/null || exec "$python" -m venv --clear "$home"
  "$python" -m venv --clear --without-pip "$home" && enter_scratch || return
  download_package python3-pip-whl && dpkg-deb --extract ./*.deb . || return
  pip=$(echo usr/share/python-wheels/pip-*.whl)
  "$home/bin/python" "$pip/pip" install -q --no-index "$pip"
)

# unpack_program PACKAGE PATH TOOLS: puts the program into the directory TOOLS. If libraries are missing, it unpacks their packages
# too, and writes a script that starts the program with them.
unpack_program() (
  package=$1 path=$2 tools=$3
  name=$(basename "$path")
  home="$tools/$name.d"
  enter_scratch || return
  download_package "$package" || return
  dpkg-deb --fsys-tarfile "$package"_*.deb | tar -x "./$path" && mkdir -p "$tools" || return
  if [[ "$(ldd "$path")" != *"not found"* ]]; then
    mv "$path" "$tools/$name"
    return
  fi
  mapfile -t packages < <(apt-get install -s --no-install-recommends "$package" | awk '$1 == "Inst" && $2 ~ /^lib|-libs$/ { print $2 }')
  apt-get download -q "${packages[@]}" || return
  for package in "${packages[@]}"; do
    dpkg-deb --fsys-tarfile "$package"_*.deb | tar -x --wildcards './usr/lib/*.so*'
  done
  rm -rf "$home" && mkdir -p "$home" && find usr/lib -name '*.so*' -exec mv -t "$home" {} + && mv "$path" "$home/$name" || return
  [[ "$(LD_LIBRARY_PATH="$home" ldd "$home/$name")" != *"not found"* ]] || return
  printf '#!/bin/sh\nLD_LIBRARY_PATH=%q exec %q "$@"\n' "$home" "$home/$name" >"$tools/$name" && chmod +x "$tools/$name"
)

# use_debian RELEASE: sets `apt` to the command apt-get for another release of Debian. It keeps its lists in the working directory,
# and does not touch the packages of this machine.
use_debian() {
  local release=$1
  mkdir -p lists/partial && touch status
  # shellcheck disable=SC2016 # apt expands it
  printf 'deb %s %s main\n' "$(apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' | grep -m 1 '/debian/*$')" "$release" >sources
  apt=(apt-get -q -o APT::Sandbox::User=root -o "Dir::Etc::sourcelist=$PWD/sources" -o Dir::Etc::sourceparts=- -o "Dir::State::lists=$PWD/lists"
    -o "Dir::State::status=$PWD/status" -o "Dir::Cache=$PWD" -o Acquire::IndexTargets::deb::DEP-11::DefaultEnabled=false)
  "${apt[@]}" update
}

# Takes the shared target directory over from the checkout that used it last. Cargo knows a source only by its path within a checkout, and
# by the time of its last change. So a file that is the same in both checkouts may have the time that it has there, and all others count
# as changed. So do the tests, which contain the path of their checkout.
own_the_target() {
  local mark="$CARGO_TARGET_DIR/checkout" own last="" file is_new=false
  # With its inode, because another directory can take the path of a checkout.
  own=$(ls -di "$PWD")
  if [[ -r "$mark" && "$(<"$mark")" != "$own" ]]; then
    read -r _ last <"$mark"
    [[ "$(ls -di "$last" 2>/dev/null)" == "$(<"$mark")" ]] && cmp -s clippy.toml "$last/clippy.toml" || last=""
    # An earlier time would hide a change from what was compiled here, so only a checkout that is younger than every build gets one.
    [[ -d target || -n "$(find "$CARGO_TARGET_DIR"/*/build -path '*/fingerprint/*' -name 'dep-*' -newer LICENSE 2>&1)" ]] || is_new=true
    while IFS= read -r -d '' file; do
      if [[ -z "$last" || "$file" =~ ^(crates/[^/]*/)?tests/ ]] || ! cmp -s "$file" "$last/$file"; then
        touch "$file"
      elif $is_new; then
        touch -r "$last/$file" "$file"
      elif [[ "$file" -nt "$last/$file" || "$file" -ot "$last/$file" ]]; then
        touch "$file"
      fi
    done < <(find crates tests scripts/rocksdb -name target -prune -o -type f -print0)
  fi
  mkdir -p "$CARGO_TARGET_DIR"
  printf '%s\n' "$own" >"$mark"
}

# Prepares everything that `cargo build --release` needs, or with `--quick`, what `cargo build` needs.
prepare_build() {
  need_cargo
  need_native_tools
  own_the_target
  scripts/rocksdb "$@"
}

has_clippy() { clippy-driver --version >/dev/null 2>&1; }

# scripts/run and scripts/test share these settings, so that each reuses all that the other has compiled.
prepare_quick_build() {
  prepare_build --quick
  # Cargo compiles the crates of this project again for each path of a wrapper. So all checkouts use one link, and a machine without
  # Clippy uses another: what it has compiled must not count as linted once Clippy is installed.
  export RUSTC_WORKSPACE_WRAPPER="$CARGO_TARGET_DIR/lint-rustc"
  has_clippy || RUSTC_WORKSPACE_WRAPPER="$CARGO_TARGET_DIR/plain-rustc"
  ln -sf "$PWD/scripts/lib/lint-rustc" "$RUSTC_WORKSPACE_WRAPPER"
  # It would only help later builds.
  export CARGO_INCREMENTAL="${CARGO_INCREMENTAL:-0}"
}

# need_optimised PROGRAM: for measurements.
need_optimised() {
  [[ "$("$1" --version 2>/dev/null)" != *"quick build"* ]] ||
    die "$1 is a quick build, whose speed says nothing; ./scripts/run --release --check makes an optimised one"
}

has_docker() { command -v docker >/dev/null && docker version >/dev/null 2>&1; }

need_docker() {
  command -v docker >/dev/null || die "docker is missing; see https://docs.docker.com/engine/install"
  docker version >/dev/null 2>&1 ||
    die "no Docker engine answers; start it (systemctl start docker, or dockerd as root), or join the group that may use it"
}
