# Adds `rollcall sync docker` to the three nodes. It registers the containers that have the label rollcall/register=true.
#   echo "DOCKER_GID=$(stat -Lc %g /var/run/docker.sock)" >>.env
#   docker compose -f docker-compose.yml -f cluster/compose/sync.yml up -d
# docs/guides/sync-docker.md explains the labels.
services:
  sync:
    image: ${ROLLCALL_IMAGE:-rollcall:latest}
    pull_policy: never
    # Each engine that registers in one cluster needs a name of its own.
    command: ["sync", "docker", "--source", "${ROLLCALL_SYNC_SOURCE:-local}"]
    environment:
      ROLLCALL_ENDPOINTS: http://node1:7900,http://node2:7900,http://node3:7900
    # node1 builds a missing image.
    depends_on: [node1, node2, node3]
    restart: unless-stopped
    # The command only reads, but the socket allows everything, even if it is mounted read-only.
    volumes:
      - {type: bind, source: "${DOCKER_SOCKET:-/var/run/docker.sock}", target: /var/run/docker.sock, read_only: true}
    # The image runs as user 10001.
    group_add: ["${DOCKER_GID:?set it to the number of the group that owns the socket of Docker}"]
    # The image's check asks a node in the same container.
    healthcheck: {disable: true}
    labels: {rollcall/register: "false"}
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
