# Sourced by the gate. Checks the crates of the Rust SDK as their users get them: from archives, and outside the workspace, where
# no other crate turns on a feature for them.
# shellcheck shell=bash

# The libraries whose features change how a program behaves, and the features that the SDK may turn on in them. Before you add one that
# a user can notice, say so in docs/guides/rust-sdk.md.
allowed_sdk_features() {
  cat <<'END'
log
reqwest __rustls __rustls-aws-lc-rs __tls json query rustls stream
rustls aws-lc-rs aws_lc_rs std tls12
serde_json default float_roundtrip raw_value std
tracing attributes default std tracing-attributes
utoipa default macros
END
}

# unpack_sdk_crates HOME: packages each crate that can be published, and unpacks it into HOME/crates.
unpack_sdk_crates() {
  local home=$1 archive name
  local -a names
  mapfile -t names < <(grep -lx 'publish = true' crates/*/Cargo.toml | xargs sed -n 's/^name = "\(rollcall.*\)"/\1/p')
  # Cargo's own verification would compile the dependencies once for each crate.
  cargo package --quiet --frozen --allow-dirty --no-verify --exclude-lockfile --target-dir "$home" "${names[@]/#/--package=}" ||
    die "the crates of the Rust SDK cannot be packaged"
  for name in "${names[@]}"; do
    archive=$(echo "$home/package/$name"-[0-9]*.crate)
    mkdir -p "$home/crates/$name"
    # All files of an archive have one fixed time, so cargo would not see that they have changed.
    tar -xzf "$archive" --touch --strip-components 1 -C "$home/crates/$name"
  done
}

# check_sdk_archive DIRECTORY: finds what compiling the library does not.
check_sdk_archive() {
  local crate=$1 name=${1##*/} source included
  [[ -s "$crate/LICENSE" ]] || die "the archive of $name has no LICENSE"
  ! grep -B 1 -E '^version = ".*[=~<]' "$crate/Cargo.toml" || die "$name pins a dependency, and so would pin it for its user's program"
  while IFS=: read -r source included; do
    included=$(realpath -m "${source%/*}/${included#*\"}")
    [[ "$included" == "$(realpath "$crate")"/* && -f "$included" ]] || die "${source#"${crate%/*}/"} includes a file that is not in its archive"
  done < <(grep -rEo --include '*.rs' 'include(_str|_bytes)?!\("[^"]*' "$crate")
}

# write_sdk_program HOME: creates the package HOME/program, with the versions of libraries that the workspace has locked.
write_sdk_program() {
  local home=$1 crate
  mkdir -p "$home/program"
  cp Cargo.lock scripts/lib/rust-sdk/program.rs "$home/program"
  cat >"$home/program/Cargo.toml" <<'END'
[package]
name = "rust-sdk-program"
edition = "2024"

[workspace]

[lib]
path = "program.rs"

[dependencies]
rollcall-client.path = "../crates/rollcall-client"
rollcall-signature.path = "../crates/rollcall-signature"
pem = "4"
serde_json = "1"

[lints.rust]
warnings = "deny"

# As in the workspace, so that cargo does not compile the C libraries again.
[profile.dev]
debug = false
package.zstd-sys.opt-level = 1

[patch.crates-io]
END
  for crate in "$home"/crates/*; do
    # Cargo warns of a patch that no crate needs.
    [[ "$crate" != */rollcall-client ]] || continue
    printf '%s.path = "../crates/%s"\n' "${crate##*/}" "${crate##*/}" >>"$home/program/Cargo.toml"
  done
}

# check_sdk_features MANIFEST
check_sdk_features() {
  local tree library allowed feature faults=()
  tree=$(cargo tree --quiet --offline --manifest-path "$1" --edges normal,no-proc-macro --prefix none --format '{p} {f}') ||
    die "a program cannot depend on the archives of the Rust SDK"
  while read -r library allowed; do
    # shellcheck disable=SC2013 # each line is one word
    for feature in $(awk -v library="$library" '$1 == library && $3 != "(*)" { gsub(",", "\n", $3); print $3 }' <<<"$tree" | sort -u); do
      [[ " $allowed " == *" $feature "* ]] || faults+=("$library/$feature")
    done
  done < <(allowed_sdk_features)
  ((${#faults[@]} == 0)) || die "the Rust SDK turns on these features in its user's program: ${faults[*]}"
}

# The gate's step. Run it after the workspace's build, whose libraries it reuses where their features are the same.
check_rust_sdk() {
  # Always the same path, so that each run replaces what the last one has compiled.
  local home="$CARGO_TARGET_DIR/rust-sdk" crate
  rm -rf "$home"
  unpack_sdk_crates "$home"
  for crate in "$home"/crates/*; do check_sdk_archive "$crate"; done
  write_sdk_program "$home"
  check_sdk_features "$home/program/Cargo.toml"
  # No crate of the workspace can compile the program, so Clippy checks it here.
  RUSTC_WORKSPACE_WRAPPER=clippy-driver ROLLCALL_ENDPOINTS=127.0.0.1:1 ROLLCALL_FIXED_ENDPOINTS=perhaps \
    cargo test --quiet --offline --manifest-path "$home/program/Cargo.toml" --lib
}
