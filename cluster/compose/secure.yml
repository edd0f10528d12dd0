# Three nodes with TLS, tokens and scheduled backups. Copy this file into a new directory as docker-compose.yml, and there:
#   docker compose run --rm -u "$(id -u):$(id -g)" setup
#   chmod 700 secure && chmod -R a+rX secure/node?
#   docker compose up -d
# docs/operate/containers.md explains these lines.
x-container: &container
  image: ${ROLLCALL_IMAGE:-rollcall:latest}
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *container
  restart: unless-stopped
  # Time for a leader to transfer its leadership, and for the node to flush.
  stop_grace_period: 30s
  environment:
    ROLLCALL_CONFIG: /etc/rollcall/node.toml
    # Gives the image's health check the authority of the node's certificate.
    ROLLCALL_CLIENT_CONFIG: /etc/rollcall/client.toml
    # A node that lost its volume replaces its former self.
    ROLLCALL_REPLACE_LOST: "true"
    # Docker would restart a removed node after any exit code.
    ROLLCALL_WHEN_REMOVED: wait

services:
  # Writes ./secure. Because of its profile, `up` does not start it.
  setup:
    <<: *container
    profiles: [setup]
    network_mode: none
    working_dir: /project
    volumes: [".:/project"]
    command: cluster init secure --node node1 --node node2 --node node3 --data-dir /data --backup-dir /backups
  node1:
    <<: *node
    ports: ["${ROLLCALL_BIND:-127.0.0.1}:${ROLLCALL_NODE1_PORT:-7900}:7900"]
    volumes:
      - node1:/data
      - backups:/backups
      - {type: bind, source: ./secure/node1, target: /etc/rollcall, read_only: true}
  node2:
    <<: *node
    ports: ["${ROLLCALL_BIND:-127.0.0.1}:${ROLLCALL_NODE2_PORT:-7910}:7900"]
    volumes:
      - node2:/data
      - backups:/backups
      - {type: bind, source: ./secure/node2, target: /etc/rollcall, read_only: true}
  node3:
    <<: *node
    ports: ["${ROLLCALL_BIND:-127.0.0.1}:${ROLLCALL_NODE3_PORT:-7920}:7900"]
    volumes:
      - node3:/data
      - backups:/backups
      - {type: bind, source: ./secure/node3, target: /etc/rollcall, read_only: true}

volumes:
  node1:
  node2:
  node3:
  backups:
