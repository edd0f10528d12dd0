# Sourced by scripts/run --check. Kills and stops agents and the leader of a cluster, and prints how long each reaction took.
# shellcheck shell=bash

write_ms_max=3000

saw() { printf '  ok  %s\n' "$*"; }

fail() {
  printf '  failed: %s\n' "$*"
  printf 'the logs are in %s\n' "$directory" >&2
  exit 1
}

# Whether every node answers without this id. Fails if a node does not answer.
is_gone_everywhere() {
  local node
  for node in "${endpoints[@]}"; do
    "$bin" discover --tag demo --timeout 2s --endpoint "$node" 2>/dev/null |
      awk -v id="$1" '$NF == id { seen = 1 } END { exit NR == 0 || seen }' || return 1
  done
}

# An agent that expired and registered again between two lookups has another one.
leases() { "$bin" discover --tag demo -o json | tr -d ' \n' | grep -o '"lease":{"id":[0-9]*' | sort; }

check_discovery() {
  local node
  for node in "${endpoints[@]}"; do
    within 2000 all_present "$node" || fail "all four agents at $node"
    saw "all four agents are found at $node"
  done
}

check_expiry() {
  local id=${agent_ids[0]} pid=${agent_pids[0]} started limit=$((agent_ttl_ms + 1000)) took
  started=$(now_ms)
  crash "$pid"
  agent_ids=("${agent_ids[@]:1}")
  agent_pids=("${agent_pids[@]:1}")
  within "$limit" is_gone_everywhere "$id" || fail "the killed agent $id expires within $limit ms"
  took=$(($(now_ms) - started))
  all_present "${endpoints[@]}" || fail "only $id expires"
  saw "the killed agent $id expired at every node after $took ms (TTL $agent_ttl_ms ms)"
}

check_leader_killed() {
  local number started took until before
  [[ "$(leader_address)" == "$leader" ]] || "$bin" cluster transfer "$leader" >/dev/null || fail "$leader leads again"
  before=$(leases)
  number=$(((${leader##*:} - base) / 10 + 1))
  survivors=()
  for node in "${endpoints[@]}"; do [[ "$node" == "http://$leader" ]] || survivors+=("$node"); done

  started=$(now_ms)
  crash "${node_pids[number - 1]}"
  "$bin" register --endpoint "${survivors[0]}" --id written-after --name check --url http://127.0.0.1:1 \
    --ttl 60s --timeout "${write_ms_max}ms" >/dev/null ||
    fail "a write at ${survivors[0]} within $write_ms_max ms of the leader's death"
  took=$(($(now_ms) - started))
  ((took <= write_ms_max)) || fail "a write within $write_ms_max ms of the leader's death, not $took ms"
  saw "the leader ($leader) was killed; the next write at ${survivors[0]} took $took ms"

  until=$((started + agent_ttl_ms + 2000))
  while (($(now_ms) < until)); do
    all_present "${survivors[@]}" || fail "the other nodes still list every agent"
    pause 0.2
  done
  [[ -n "$before" && "$(leases)" == "$before" ]] || fail "every agent keeps its lease"
  saw "no agent expired in the $((agent_ttl_ms + 2000)) ms after that, although each had only the leader's address"

  started=$(now_ms)
  start_node "$number"
  wait_for_cluster
  within 5000 all_present "${endpoints[@]}" || fail "the restarted node lists every agent"
  saw "the killed node was restarted and listed every agent after $(($(now_ms) - started)) ms"
}

check_deregistration() {
  local id=${agent_ids[0]} pid=${agent_pids[0]} started
  started=$(now_ms)
  stop_all "$pid"
  agent_ids=("${agent_ids[@]:1}")
  agent_pids=("${agent_pids[@]:1}")
  within 1000 is_gone_everywhere "$id" || fail "the stopped agent $id deregisters within 1000 ms"
  saw "the stopped agent $id deregistered, and no node listed it after $(($(now_ms) - started)) ms"
}

check() {
  mkdir -p data
  start_cluster "$(mktemp -d data/check.XXXXXX)"
  leader=$(leader_address)
  [[ "$leader" != none ]] || fail "a leader is known"
  ROLLCALL_ENDPOINTS=$leader start_agents 3000
  check_discovery
  check_expiry
  check_leader_killed
  check_deregistration
  stop_everything
  trap - EXIT
  rm -rf "$directory"
  say "All checks passed."
}
