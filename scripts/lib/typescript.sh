# Sourced by the scripts that need TypeScript. The tools of the TypeScript SDK come from conda-forge, so no script needs a registry of npm.
# shellcheck shell=bash

typescript_cache="${XDG_CACHE_HOME:-$HOME/.cache}/rollcall"

# Deno only checks the types, because it brings those of Node's modules. conda-forge's TypeScript is older than the one in the SDK's
# package.json, which scripts/clients builds with, so the SDK must compile with both.
want_typescript_tools() {
  from_conda_forge_as typescript "which check and test the TypeScript SDK" "node npm tsc biome deno" \
    nodejs=26.10 typescript=5.9.3 biome=2.4.10 deno=2.8.0 ||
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
# The build passes `--types null`, because @types/node, which tsconfig.json names, comes only from npm.
build_typescript_sdk() {
  rm -rf sdk/typescript/dist
  in_typescript_sdk npm run --silent build
}

# pack_typescript_sdk DIRECTORY: makes the archive for npm.
pack_typescript_sdk() {
  rm -rf sdk/typescript/dist
  in_typescript_sdk npm pack --silent --pack-destination "$(realpath "$1")"
}
