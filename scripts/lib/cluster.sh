# Sourced by scripts/run and other scripts that need a cluster. Builds the program, and starts and stops three nodes and four agents.
# shellcheck shell=bash

bin="$CARGO_TARGET_DIR/release/rollcall"
node_pids=()
agent_pids=()
agent_ids=()
python_pids=()
agent_ttl_ms=0
compiler_pid=""
installer_pid=""

build() {
  prepare_build
  compile --release -p rollcall
}

build_quickly() {
  prepare_quick_build
  compile --workspace --bin rollcall --example dependencies
  bin="$CARGO_TARGET_DIR/debug/rollcall"
}

compile() {
  # Cargo runs in its own process group, so that `stop_everything` can stop its compilers too.
  set -m
  cargo build --locked "$@" </dev/null &
  set +m
  compiler_pid=$!
  if ! [[ -t 2 ]]; then
    # Without a terminal cargo shows no progress.
    local started=$SECONDS told=0
    while kill -0 "$compiler_pid" 2>/dev/null; do
      pause 1
      if ((SECONDS - started >= told + 60)); then
        told=$((told + 60))
        say "  still compiling, $((told / 60)) min"
      fi
    done
  fi
  wait "$compiler_pid" || die "the build failed"
  compiler_pid=""
}

now_ms() {
  local now="${EPOCHREALTIME/[.,]/}"
  say "$((now / 1000))"
}

# A sleep that a signal interrupts at once.
pause() {
  sleep "$1" &
  wait $! || true
}

# Chooses the first block of 100 ports, from 7900 up, whose needed ports are all free. Each block has its own data directory,
# because a node keeps its address.
choose_ports() {
  local offset
  for ((base = 7900; base <= 9900; base += 100)); do
    for offset in 0 1 10 11 20 21 50 51 52 53 54 55; do
      is_free $((base + offset)) || continue 2
    done
    endpoints=("http://127.0.0.1:$base" "http://127.0.0.1:$((base + 10))" "http://127.0.0.1:$((base + 20))")
    ROLLCALL_ENDPOINTS=$(
      IFS=,
      say "${endpoints[*]}"
    )
    export ROLLCALL_ENDPOINTS
    choose_dns_port
    return
  done
  die "no free ports from 7900 to 9999"
}

# Chooses the first three consecutive free ports, from 8600 up, outside the block above.
choose_dns_port() {
  for ((dns_port = 8600; dns_port < 9900; dns_port++)); do
    ((dns_port + 2 < base || dns_port >= base + 100)) || continue
    ! is_free "$dns_port" || ! is_free $((dns_port + 1)) || ! is_free $((dns_port + 2)) || return 0
  done
  die "no free ports for DNS from 8600 to 9901"
}

# Starts a process in its own process group. So Ctrl-C reaches only this script, which then stops the processes in order.
in_background() {
  local log=$1
  shift
  set -m
  "$@" </dev/null >>"$log" 2>&1 &
  set +m
  started_pid=$!
  # Otherwise bash prints a message when the user kills the process.
  disown "$started_pid"
}

# Starts node N of three, with any further flags. Applications on this machine may ask for health checks,
# so the nodes may connect to its addresses.
start_node() {
  local number=$1 port=$((base + 10 * ($1 - 1))) check_allow=127.0.0.0/8,::1 address
  local founders="127.0.0.1:$((base + 1)),127.0.0.1:$((base + 11)),127.0.0.1:$((base + 21))"
  local founding=(--node-name "node$number" --bootstrap-expect 3 --join "$founders" --replace-lost)
  for address in $(hostname -I 2>/dev/null || true); do check_allow+=",$address"; done
  in_background "$directory/node-$number.log" "$bin" serve --data-dir "$directory/node-$number" \
    --listen "127.0.0.1:$port" --peer-listen "127.0.0.1:$((port + 1))" \
    --dns-listen "127.0.0.1:$((dns_port + number - 1))" --check-allow "$check_allow" "${founding[@]}" "${@:2}"
  node_pids[number - 1]=$started_pid
}

wait_for_cluster() {
  "$bin" cluster wait --ready --voters 3 --timeout 60s >/dev/null || die "see the logs in $directory"
}

start_cluster() {
  directory=$1
  mkdir -p "$directory"
  local number
  for number in 1 2 3; do start_node "$number"; done
  wait_for_cluster
  say "Three nodes are up: ${endpoints[*]}"
  say "Their data and logs are in ./$directory."
}

# Starts an agent: `rollcall run` starts a program, registers it, sends its heartbeats, and exits with it. These agents have no
# callers that must move away, so they stop without a pause.
start_agent() {
  local id=$1 name=$2 capability=$3 port=$4 program
  if command -v python3 >/dev/null; then
    program=(-- python3 -m http.server "$port" --bind 127.0.0.1 --directory "$directory/www")
  else
    program=(--no-wait -- sleep 86400)
  fi
  in_background "$directory/$id.log" "$bin" run --stop-pause 0 --id "$id" --name "$name" --type agent \
    --url "http://127.0.0.1:$port" --capability "$capability" --version 1.4.2 --metadata env=demo --tag demo \
    --ttl "${agent_ttl_ms}ms" "${program[@]}"
  agent_pids+=("$started_pid")
  agent_ids+=("$id")
}

start_agents() {
  agent_ttl_ms=$1
  mkdir -p "$directory/www"
  local number
  for number in 1 2 3; do
    start_agent "translator-$number" translator translate $((base + 49 + number))
  done
  start_agent summarizer-1 summarizer summarize $((base + 53))
  within 10000 all_present "${endpoints[@]}" || die "the agents are not registered; see the logs in $directory"
  say "Four agents are up, each with a TTL of $agent_ttl_ms ms: ${agent_ids[*]}"
}

# Prints the ids of the registered instances that the given flags select, one on each line.
registered() { "$bin" discover --timeout 2s "$@" 2>/dev/null | awk 'NR > 1 && $2 != "of" { print $NF }'; }

# Whether each given node lists exactly the agents in `agent_ids`, which have the tag `demo`.
all_present() {
  local node expected
  expected=$(printf '%s\n' "${agent_ids[@]}" | sort)
  for node in "$@"; do
    [[ "$(registered --tag demo --endpoint "$node" | sort)" == "$expected" ]] || return 1
  done
}

# Repeats a command until it succeeds, for at most the given milliseconds.
within() {
  local deadline=$(($(now_ms) + $1))
  shift
  until "$@"; do
    (($(now_ms) < deadline)) || return 1
    pause 0.1
  done
}

leader_address() {
  "$bin" cluster status --timeout 2s 2>/dev/null | awk '$2 == "leader" { print $3; found = 1 } END { if (!found) print "none" }'
}

# Kills a process without a clean shutdown, like a crash.
crash() {
  kill -KILL "$1" 2>/dev/null || true
  while kill -0 "$1" 2>/dev/null; do sleep 0.02; done
}

# Stops the given processes with SIGTERM, and kills them after ten seconds.
stop_all() {
  local pid deadline=$((SECONDS + 10))
  for pid in "$@"; do kill -TERM "$pid" 2>/dev/null || true; done
  for pid in "$@"; do
    while kill -0 "$pid" 2>/dev/null && ((SECONDS < deadline)); do sleep 0.1; done
    crash "$pid"
  done
}

# Stops the agents first, so that they can deregister. Continues after errors, because the terminal may be closed.
stop_everything() {
  set +e
  trap '' INT TERM HUP PIPE
  [[ -z "$compiler_pid" ]] || kill -- "-$compiler_pid" 2>/dev/null
  [[ -z "$installer_pid" ]] || kill -- "-$installer_pid" 2>/dev/null
  if ((${#agent_pids[@]} + ${#node_pids[@]})); then
    say ""
    say "Stopping the agents and the nodes."
  fi
  stop_all "${agent_pids[@]}" "${python_pids[@]}"
  stop_all "${node_pids[@]}"
}
