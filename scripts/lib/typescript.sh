# Sourced by the scripts that need TypeScript. The tools of the TypeScript SDK come from conda-forge, so no script needs a registry of npm.
# shellcheck shell=bash

typescript_cache="${XDG_CACHE_HOME:-$HOME/.cache}/rollcall"

# Node has the oldest major version that the SDK supports. Deno only checks the types, because it brings those of Node's modules.
want_typescript_tools() {
  from_conda_forge_as typescript "which check and test the TypeScript SDK" "node npm tsc biome deno" \
    nodejs=20 typescript=5.9.3 biome=2.4.10 deno=2.8.0 ||
    say "The tools of the TypeScript SDK could not be installed from conda-forge; that SDK will be skipped."
}

has_typescript_tools() { [[ -r "$typescript_cache/typescript/installed" ]]; }

# Runs a command with these tools. conda-forge's tsc finds itself by CONDA_PREFIX.
with_typescript_tools() {
  PATH="$typescript_cache/typescript/bin:$PATH" CONDA_PREFIX="$typescript_cache/conda/envs/typescript" \
    DENO_DIR="$typescript_cache/typescript/deno" DENO_NO_UPDATE_CHECK=1 npm_config_update_notifier=false "$@"
}

in_typescript_sdk() (cd sdk/typescript && with_typescript_tools "$@")

# Builds sdk/typescript/dist, with the form for CommonJS in its folder cjs. scripts/tools/lint checks the types.
build_typescript_sdk() {
  rm -rf sdk/typescript/dist
  in_typescript_sdk npm run --silent build
}

# pack_typescript_sdk DIRECTORY: makes the archive for npm.
pack_typescript_sdk() {
  rm -rf sdk/typescript/dist
  in_typescript_sdk npm pack --silent --pack-destination "$(realpath "$1")"
}
