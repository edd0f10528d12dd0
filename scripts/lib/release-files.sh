# Sourced by the scripts that make packages. What the packages for Linux and for macOS have in common. It must work with the bash 3.2 and
# the other tools of macOS.
# shellcheck shell=bash

workspace_version() { sed -n '/^\[workspace.package\]/,/^version/s/^version = "\(.*\)"/\1/p' Cargo.toml; }

# Sets what the build writes into the program and its packages: the commit, and the time of that commit.
name_the_commit() {
  if [[ -z "${ROLLCALL_COMMIT:-}" ]]; then
    ROLLCALL_COMMIT=$(git rev-parse --short=12 HEAD)
    [[ -z "$(git status --porcelain --untracked-files=no)" ]] || ROLLCALL_COMMIT+=" with changes"
  fi
  export ROLLCALL_COMMIT SOURCE_DATE_EPOCH="${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}"
}

# add_documents RELEASE LICENSES [EMULATOR…] PROGRAM: puts all that goes with the program into the directory of a release.
add_documents() {
  local release=$1 licenses=$2
  shift 2
  mkdir -p "$release"/{man,completions}
  "$@" man "$release/man"
  "$@" completions bash >"$release/completions/rollcall"
  "$@" completions zsh >"$release/completions/_rollcall"
  "$@" completions fish >"$release/completions/rollcall.fish"
  cp CHANGELOG.md LICENSE "$licenses" "$release"
  workspace_version >"$release/VERSION"
}

# Writes dist/SHA256SUMS by this command.
write_checksums() {
  local file files=()
  rm -f dist/SHA256SUMS
  # Only files, because someone may have unpacked an archive here.
  for file in dist/*; do [[ ! -f "$file" ]] || files+=("${file#dist/}"); done
  (cd dist && "$@" -- "${files[@]}" >SHA256SUMS)
}
