# Three nodes on one machine, for a first look: see docs/containers.md.
name: trine

x-node: &node
  image: ${TRINE_IMAGE:-trine:0.4.0}
  depends_on: {secrets: {condition: service_completed_successfully}}
  networks: {default: {aliases: [db]}}
  restart: unless-stopped
  shm_size: 256m
  stop_grace_period: 2m
  entrypoint:
    - tini
    - --
    - sh
    - -ec
    - |
      trine node prepare "$$@" --secrets /secrets --cluster demo --engine "${TRINE_ENGINE:-postgres}" \
          --node n1=n1,zone=a --node n2=n2,zone=b --node n3=n3,zone=c --address db --address localhost \
          --set engine.machine_percent=0 --set timing.profile=wan
      (tail -n0 -F /var/lib/trine/log/database.log 2>/dev/null &)
      exec trine agent --config /var/lib/trine/trine.toml
    - sh
  healthcheck:
    test: [CMD, curl, -fsS, --noproxy, "*", "http://localhost:8008/readiness"]
    interval: 2s
    start_period: 2m
    retries: 15

services:
  secrets:
    image: ${TRINE_IMAGE:-trine:0.4.0}
    command: [node, create-secrets, --out, /secrets]
    volumes: ["secrets:/secrets"]
  n1:
    <<: *node
    command: [n1, --seed, /secrets/seed]
    volumes: ["n1:/var/lib/trine", "secrets:/secrets"]
    ports: ["127.0.0.1:6432:6432", "127.0.0.1:6400:6400"]
  n2:
    <<: *node
    command: [n2]
    volumes: ["n2:/var/lib/trine", "secrets:/secrets:ro"]
    ports: ["127.0.0.1:6442:6432"]
  n3:
    <<: *node
    command: [n3]
    volumes: ["n3:/var/lib/trine", "secrets:/secrets:ro"]
    ports: ["127.0.0.1:6452:6432"]

volumes: {secrets: {}, n1: {}, n2: {}, n3: {}}
