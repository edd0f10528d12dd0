# Three nodes: docker compose up -d
# docs/operate/containers.md says where the image comes from, and has recipes for backups, restores and TLS.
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
  # The nodes found a cluster only if all three answer that they are empty. A node with data ignores both settings.
  ROLLCALL_BOOTSTRAP_EXPECT: "3"
  ROLLCALL_JOIN: node1:7901,node2:7901,node3:7901
  # A node that lost its volume replaces its former self.
  ROLLCALL_REPLACE_LOST: "true"
  # ROLLCALL_BACKUP_DIR=/backups turns on scheduled backups, into the volume `backups`.
  ROLLCALL_BACKUP_DIR: ${ROLLCALL_BACKUP_DIR:-}
  ROLLCALL_BACKUP_EVERY: ${ROLLCALL_BACKUP_EVERY:-}
  ROLLCALL_BACKUPS_KEPT: ${ROLLCALL_BACKUPS_KEPT:-}

services:
  node1:
    <<: *node
    build:
      # Compose compiles Rollcall if it finds no image. Only this service says how, so that it does so once for all three.
      context: .
      dockerfile: cluster/Dockerfile
      args:
        BUILDER: ${ROLLCALL_BUILDER:-rust:1.100-bookworm}
        BASE: ${ROLLCALL_BASE:-debian:bookworm-slim}
        ROLLCALL_COMMIT: ${ROLLCALL_COMMIT:-}
    environment:
      <<: *environment
      ROLLCALL_ADVERTISE: node1:7900
      ROLLCALL_PEER_ADVERTISE: node1:7901
    ports: ["127.0.0.1:${ROLLCALL_NODE1_PORT:-7900}:7900"]
    volumes: ["node1:/data", "backups:/backups"]
  node2:
    <<: *node
    environment:
      <<: *environment
      ROLLCALL_ADVERTISE: node2:7900
      ROLLCALL_PEER_ADVERTISE: node2:7901
    ports: ["127.0.0.1:${ROLLCALL_NODE2_PORT:-7910}:7900"]
    volumes: ["node2:/data", "backups:/backups"]
  node3:
    <<: *node
    environment:
      <<: *environment
      ROLLCALL_ADVERTISE: node3:7900
      ROLLCALL_PEER_ADVERTISE: node3:7901
    ports: ["127.0.0.1:${ROLLCALL_NODE3_PORT:-7920}:7900"]
    volumes: ["node3:/data", "backups:/backups"]

volumes:
  node1:
  node2:
  node3:
  backups:
