# Three nodes. First load the image of a release, or build one by ./scripts/image. Then: docker compose up -d
# Clients on this machine reach the nodes at 127.0.0.1:7900, 7910 and 7920. The image contains the health check.
#
# `insecure` lets nodes listen on other addresses than loopback without TLS or tokens. That is safe here only because
# the containers have a private network and the published ports are bound to loopback.
x-node: &node
  image: ${ROLLCALL_IMAGE:-rollcall:latest}
  pull_policy: never
  restart: unless-stopped
  # Time for a leader to transfer its leadership, and for the node to flush.
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-environment: &environment
  ROLLCALL_LISTEN: 0.0.0.0:7900
  ROLLCALL_PEER_LISTEN: 0.0.0.0:7901
  ROLLCALL_INSECURE: "true"
  # Docker restarts a container after any exit code, and a restart does not help a removed node. So the node keeps running,
  # is unhealthy, and logs the reason.
  ROLLCALL_WHEN_REMOVED: wait

# Lists all nodes, because a new node can join through any that runs. An existing node ignores this setting.
x-joining: &joining
  <<: *environment
  ROLLCALL_JOIN: node1:7901,node2:7901,node3:7901

services:
  node1:
    <<: *node
    # A node with data ignores both flags. With an empty volume, node1 creates the cluster only if no other node answers.
    # So a node1 that lost its volume creates no second cluster. It can join once the operator has removed the old node1.
    # Exit codes 6 and 7 mean that no node answered. Any other code, also a refusal without a token, means that one runs.
    # With TLS, set ROLLCALL_CA for this service. Otherwise the status command trusts no other node, and node1 waits
    # to join a cluster that it should create.
    # The timeout is 8 s because a name server may take 5 s.
    # Process 1 receives only signals that it handles. Without `trap`, a container that is stopped during the status command
    # would continue until Docker kills it after 30 s.
    entrypoint: [sh, -c]
    command:
      - |
        trap 'exit 0' TERM
        rollcall cluster status --endpoint node2:7900,node3:7900 --timeout 8s >&2
        case $$? in
          6 | 7) exec rollcall serve --bootstrap ;;
        esac
        exec rollcall serve --join node1:7901,node2:7901,node3:7901
    environment:
      <<: *environment
      ROLLCALL_ADVERTISE: node1:7900
      ROLLCALL_PEER_ADVERTISE: node1:7901
    ports: ["127.0.0.1:${ROLLCALL_NODE1_PORT:-7900}:7900"]
    volumes: ["node1:/data"]
  node2:
    <<: *node
    environment:
      <<: *joining
      ROLLCALL_ADVERTISE: node2:7900
      ROLLCALL_PEER_ADVERTISE: node2:7901
    ports: ["127.0.0.1:${ROLLCALL_NODE2_PORT:-7910}:7900"]
    volumes: ["node2:/data"]
  node3:
    <<: *node
    environment:
      <<: *joining
      ROLLCALL_ADVERTISE: node3:7900
      ROLLCALL_PEER_ADVERTISE: node3:7901
    ports: ["127.0.0.1:${ROLLCALL_NODE3_PORT:-7920}:7900"]
    volumes: ["node3:/data"]

volumes:
  node1:
  node2:
  node3:
