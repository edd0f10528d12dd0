# Sourced by the scripts for clients. Finds or installs what builds and runs the client libraries of other projects.
# shellcheck shell=bash

# is_at_least VERSION TEXT: whether the first version in the text is this one or a later one.
is_at_least() {
  [[ "$2" =~ [0-9]+(\.[0-9]+)* ]] && printf '%s\n' "$1" "${BASH_REMATCH[0]}" | sort --check=quiet --version-sort
}

# use_conda_tools NAME PROGRAMS PACKAGE…: installs the packages into the cache, and puts their programs first on the path.
use_conda_tools() {
  from_conda_forge_as "$1" "for the tests of client libraries" "${@:2}" ||
    die "missing or too old: $2; install ${*:3}, or micromamba, with which this script does that"
  export PATH="${XDG_CACHE_HOME:-$HOME/.cache}/rollcall/conda/envs/$1/bin:$PATH"
}

need_client_python() {
  is_at_least 3.14 "$(python3 --version 2>&1)" || use_conda_tools clients-python python3 python=3.14
}

need_go() {
  is_at_least 1.27 "$(go version 2>/dev/null)" || use_conda_tools clients-go "go gofmt" go-nocgo=1.27
}

need_client_tools() {
  need_client_python
  want_program haproxy usr/sbin/haproxy "the clients cannot run"
  command -v haproxy >/dev/null || die "HAProxy is missing; install it and try again"
  need_go
  if ! is_at_least 26 "$(node --version 2>/dev/null)" || ! command -v npm >/dev/null; then
    use_conda_tools clients-node "node npm" nodejs=26
  fi
  if ! is_at_least 25 "$(javac -version 2>/dev/null)" || ! is_at_least 3.10 "$(mvn --batch-mode --version 2>/dev/null)"; then
    use_conda_tools clients-java "java javac keytool mvn" openjdk=25 maven=3.10
    export JAVA_HOME="${XDG_CACHE_HOME:-$HOME/.cache}/rollcall/conda/envs/clients-java/lib/jvm"
  fi
}
