# Sourced by scripts/run. Starts an A2A agent, which needs only Python, and an agent with the Python SDK. An agent that cannot run
# here is left out, with one line that says why.
# shellcheck shell=bash

# The only package that the SDK needs.
sdk_package=httpx2==2.19.0
sdk_home="${XDG_CACHE_HOME:-$HOME/.cache}/rollcall/run"
install_s_max=0
a2a_pid="" a2a_url=""
sdk_pid="" sdk_url=""

is_installed() { [[ "$(cat "$sdk_home/installed" 2>/dev/null)" == "$sdk_package" ]] && has_current_python "$sdk_home"; }

# Begins to install the package, once. It is ready long before a first build is.
begin_installation() {
  ! is_installed && find_python >/dev/null 2>&1 || return 0
  # After a failure, later starts do not wait.
  [[ -e "$sdk_home.log" ]] || install_s_max=60
  mkdir -p "${sdk_home%/*}"
  # In its own process group, as in `build`.
  set -m
  {
    make_python "$sdk_home" &&
      "$sdk_home/bin/python" -m pip install -q --disable-pip-version-check --retries 1 "$sdk_package" &&
      say "$sdk_package" >"$sdk_home/installed"
  } </dev/null >"$sdk_home.log" 2>&1 &
  set +m
  installer_pid=$!
}

end_installation() {
  local deadline=$((SECONDS + install_s_max))
  [[ -n "$installer_pid" ]] || return 0
  while kill -0 "$installer_pid" 2>/dev/null && ((SECONDS < deadline)); do pause 0.1; done
}

launch_python_agents() {
  local python
  if ! python=$(find_python 2>/dev/null); then
    say "The A2A agent and the agent with the Python SDK are left out, because they need Python $(<.python-version) or newer."
    return
  fi
  a2a_url="http://127.0.0.1:$((base + 54))"
  in_background "$directory/a2a.log" "$python" -u examples/a2a/plain.py --port "${a2a_url##*:}" "${endpoints[@]}"
  a2a_pid=$started_pid
  python_pids+=("$a2a_pid")
  end_installation
  if is_installed; then
    sdk_url="http://127.0.0.1:$((base + 55))"
    in_background "$directory/python-sdk.log" env PYTHONPATH=sdk/python/src PORT="${sdk_url##*:}" \
      "$sdk_home/bin/python" -u examples/python/plain.py
    sdk_pid=$started_pid
    python_pids+=("$sdk_pid")
  elif [[ -n "$installer_pid" ]] && kill -0 "$installer_pid" 2>/dev/null; then
    say "The agent with the Python SDK is left out this time, because $sdk_package is still being installed."
  else
    say "The agent with the Python SDK is left out, because $sdk_package could not be installed; see $sdk_home.log."
  fi
}

# Whether an agent is registered, or has ended.
is_decided() { [[ -n "$(registered --capability "$2")" ]] || ! kill -0 "$1" 2>/dev/null; }

wait_for_python_agents() {
  if [[ -n "$a2a_pid" ]] && ! { within 10000 is_decided "$a2a_pid" tell-weekday && kill -0 "$a2a_pid" 2>/dev/null; }; then
    say "The A2A agent is left out; see $directory/a2a.log."
    a2a_url=""
  fi
  if [[ -n "$sdk_pid" ]] && ! { within 10000 is_decided "$sdk_pid" count-words && kill -0 "$sdk_pid" 2>/dev/null; }; then
    say "The agent with the Python SDK is left out; see $directory/python-sdk.log."
    sdk_url=""
  fi
}

# Shows how a client finds each of these agents, and calls it.
introduce_python_agents() {
  command -v curl >/dev/null || return 0
  if [[ -n "$a2a_url" ]]; then
    say ""
    say "examples/a2a/plain.py speaks A2A. Clients of any framework find it by what they need:"
    try curl -sS "${endpoints[1]}/ard/search" -H 'content-type: application/json' \
      -d '{"query":{"text":"on which weekday is a date?"},"pageSize":1}'
    printf '\n'
    try curl -sS "$a2a_url" -d \
      '{"jsonrpc":"2.0","id":1,"method":"SendMessage","params":{"message":{"messageId":"1","role":"ROLE_USER","parts":[{"text":"2026-12-24"}]}}}'
    printf '\n'
  fi
  if [[ -n "$sdk_url" ]]; then
    say ""
    say "examples/python/plain.py uses the Python SDK, and counts words:"
    try rollcall discover --capability count-words
    try curl -sS "$sdk_url/tasks" -d '{"text":"the cat saw the dog"}'
    printf '\n'
  fi
}
