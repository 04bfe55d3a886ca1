services:
  web:
    image: a:1
    command: old command
    entrypoint: [old]
    environment: {A: 1, B: 2}
    labels: [a=1, b=2]
    ports: ["80:80", "443:443"]
    expose: ["1", "2"]
    volumes: [/data, ./a:/a, v:/v]
    dns: 1.1.1.1
    dns_search: [a]
    tmpfs: /x
    env_file: a.env
    cap_add: [A, B]
    depends_on: [db]
    networks: [one]
    extra_hosts: ["h:1.1.1.1", "k:2.2.2.2"]
    logging: {driver: json-file, options: {max-size: 1m, max-file: "2"}}
    healthcheck: {test: [CMD, a], interval: 1s}
    ulimits: {nofile: 1, nproc: {soft: 1, hard: 2}}
    sysctls: {a: 1}
    secrets: [s]
    configs: [c]
    devices: ["/dev/a:/dev/x"]
    build: ./ctx
    deploy: {replicas: 1, labels: {a: 1}, resources: {limits: {cpus: "1", memory: 10m}}}
  db: {image: b}
networks:
  one: {labels: {a: 1}, ipam: {config: [{subnet: 10.0.0.0/24, gateway: 10.0.0.1}]}}
  two: {}
volumes: {v: {labels: [x=1]}, w: }
secrets: {s: {file: ./s}, t: {file: ./t}}
configs: {c: {file: ./c}}
