# Sourced by scripts/check. Finds out from the paths of changed files what must be built and tested.
# shellcheck shell=bash

# changed_since COMMIT: prints the files. A file that was moved counts at both places.
changed_since() {
  git -c core.quotePath=false diff --name-only --no-renames "$1" -- &&
    git -c core.quotePath=false ls-files --others --exclude-standard
}

# changes_all_crates FILE…
changes_all_crates() { printf '%s\n' "$@" | grep -xE 'Cargo\.(toml|lock)|clippy\.toml' >/dev/null; }

# changed_sdks FILE…: prints `python`, `rust` and `typescript` for those whose code, tests or scenarios have changed.
changed_sdks() {
  printf '%s\n' "$@" |
    sed -nE '/\.md$/d; s#^sdk/(python|typescript)/.*#\1#p; s#^crates/client/src/.*#rust#p; s#^tests/contract/.*#python\nrust\ntypescript#p' |
    sort -u
}

# packages_to_test FILE…: prints the directories of the packages that contain the files. A crate without test programs, such as `node`, is
# mostly tested by those of the crates that use it. So these count as changed too.
packages_to_test() {
  local directory user
  printf '%s\n' "$@" |
    sed -nE 's#^(crates/[^/]+|tests/(comparison|sim))/.*#\1#p; t; s#^tests/(Cargo\.toml|(src|tests)/.*|contract/.*\.rs)$#tests#p' | sort -u |
    while read -r directory; do
      [[ -r "$directory/Cargo.toml" ]] || continue
      say "$directory"
      [[ ! -d "$directory/tests" ]] || continue
      for user in crates/*/tests; do
        if grep -q "^$(package_in "$directory")[. ]" "${user%/tests}/Cargo.toml"; then say "${user%/tests}"; fi
      done
    done | sort -u
}

# targets_in FLAG DIRECTORY: prints cargo's flag for each program in a folder such as `tests` or `benches`.
targets_in() {
  local path
  for path in "$2"/*.rs "$2"/*/main.rs; do
    [[ ! -r "$path" ]] || say "--$1=$(basename "${path%/main.rs}" .rs)"
  done
}

# targets_with_tests DIRECTORY…: prints cargo's flags for the tests of these packages. `--tests` would also select those of `rollcall`.
targets_with_tests() {
  local directory
  for directory; do
    [[ ! -r "$directory/src/lib.rs" ]] || say --lib
    [[ ! -r "$directory/src/main.rs" ]] || say "--bin=$(package_in "$directory")"
    targets_in bin "$directory/src/bin"
    targets_in test "$directory/tests"
  done | sort -u
}

# targets_without_tests DIRECTORY…: the same for their benchmarks and examples.
targets_without_tests() {
  local directory
  for directory; do
    targets_in bench "$directory/benches"
    targets_in example "$directory/examples"
    [[ $directory != tests ]] || say --example=contract-driver
  done
}

# with_examples DIRECTORY…: prints cargo's flag for each of these packages that has examples in its documentation.
with_examples() {
  local directory
  for directory; do
    [[ ! -r "$directory/src/lib.rs" ]] || grep -qx 'doctest = false' "$directory/Cargo.toml" || say "--package=$(package_in "$directory")"
  done
}

# tests_to_run FILE…: prints nextest's filter. The test programs of `rollcall-tests` are most of the gate, so of these only the changed
# programs or modules run.
tests_to_run() {
  printf 'not (package(=rollcall-tests) and kind(test))'
  printf '%s\n' "$@" | while IFS=/ read -r top folder program module _; do
    [[ "$top/$folder" == tests/tests ]] || continue
    module=${module%.rs}
    if [[ -r "tests/tests/$program/$module.rs" || -d "tests/tests/$program/$module" ]] && [[ "$module" != main ]]; then
      printf ' or (binary_id(rollcall-tests::%s) and test(/^%s::/))' "$program" "$module"
    elif [[ -e "tests/tests/$program" ]]; then
      printf ' or binary_id(rollcall-tests::%s)' "${program%.rs}"
    fi
  done
}
