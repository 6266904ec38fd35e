# requests.json has what `docker stack deploy -c stack.yaml --resolve-image never shop` sent for this file (CLI 29).
services:
  plain:
    image: nginx
  web:
    image: registry.example.com/shop/web:1.2
    command: [serve, --port, "80"]
    entrypoint: /init
    hostname: "web-{{.Task.Slot}}"
    user: "1000:1000"
    working_dir: /srv
    init: true
    tty: true
    stdin_open: true
    read_only: true
    stop_signal: SIGINT
    stop_grace_period: 30s
    environment: { Z: "1", A: "{{.Node.Hostname}}", A1: "", UNSET: null }
    labels: { team: shop }
    cap_add: [sys_time, NET_ADMIN]
    cap_drop: [NET_ADMIN, mknod]
    sysctls: { net.core.somaxconn: 1024 }
    ulimits: { nproc: 512, nofile: { soft: 1024, hard: 2048 } }
    dns: [192.0.2.53]
    dns_search: example.com
    extra_hosts: ["z.example:192.0.2.1", "a.example:192.0.2.2"]
    expose: ["81"]
    healthcheck: { test: wget -q localhost, interval: 5s, timeout: 2s, retries: 4, start_period: 10s }
    logging: { driver: json-file, options: { max-size: 1m } }
    networks: { front: { aliases: [www] }, back: null, outside: null }
    ports: ["9090:90/udp", "8080:80", "82", { target: 83, published: 8083, mode: host }]
    secrets: [token, { source: theirs, target: key, uid: "1", gid: "2", mode: 0400 }]
    configs: [site, { source: site, target: /etc/site.conf }]
    deploy:
      replicas: 3
      labels: { traefik.enable: "true" }
      resources:
        limits: { cpus: "0.3", memory: 64M, pids: 100 }
        reservations: { cpus: "0.1", memory: 32M }
      placement:
        constraints: [node.role == worker]
        preferences: [{ spread: node.labels.zone }]
        max_replicas_per_node: 2
      restart_policy: { condition: on-failure, delay: 1s, max_attempts: 3, window: 1m }
      update_config: { parallelism: 2, delay: 1s, failure_action: rollback, order: start-first }
  db:
    image: postgres:17
    restart: always
    cap_drop: [ALL]
    healthcheck: { disable: true }
    networks: [back]
    volumes:
      - rows:/var/lib/postgresql/data
      - "slots:/slot"
      - nas:/nas:ro
      - kept:/kept:nocopy
      - /etc/localtime:/etc/localtime:ro
      - /srv/dumps:/dumps
      - { type: bind, source: /mnt, target: /mnt, bind: { propagation: rslave } }
      - { type: tmpfs, target: /tmp, tmpfs: { size: 1048576 } }
      - { type: tmpfs, target: /run }
    deploy: { endpoint_mode: dnsrr }
  agent:
    image: agent
    restart: "no"
    networks: [host]
    deploy: { mode: global }
  report:
    image: report
    restart: on-failure:2
    deploy: { mode: replicated-job, replicas: 2 }
networks:
  front: { driver: overlay, attachable: true, labels: { zone: dmz } }
  back: { internal: true, driver_opts: { encrypted: "" }, ipam: { config: [{ subnet: 10.77.0.0/24 }] } }
  outside: { external: true }
  host: { external: true }
volumes:
  rows: { labels: { keep: "yes" } }
  slots: { name: "slot-{{.Task.Slot}}" }
  nas: { driver_opts: { type: nfs, o: addr=192.0.2.9, device: ":/export" } }
  kept: { external: true }
secrets:
  token: { file: ./stack.yaml }
  theirs: { external: true }
configs:
  site: { file: ./stack.yaml }
