services:
  web:
    image: a:2
    command: [new]
    entrypoint: new entry
    environment: [B=3, C=4]
    labels: {b: 3, c: 4}
    ports: ["8080:80", "443:443"]
    expose: ["2", "3"]
    volumes: [./b:/a:ro, /data, w:/w]
    dns: [2.2.2.2, 1.1.1.1]
    dns_search: b
    tmpfs: [/y, /x]
    env_file: [b.env, a.env]
    cap_add: [B, C]
    depends_on: {db: {condition: service_healthy}}
    networks: {one: {aliases: [w]}, two: }
    extra_hosts: {h: 3.3.3.3}
    logging: {options: {max-size: 2m, tag: t}}
    healthcheck: {test: [CMD, b, c], timeout: 2s}
    ulimits: {nofile: {soft: 3, hard: 4}, nproc: 5}
    sysctls: [a=2, b=3]
    secrets: [{source: s, mode: 0400}, t]
    configs: [{source: c, target: /c}]
    devices: ["/dev/b:/dev/x:r"]
    build: {args: {A: 1}, target: t}
    deploy: {labels: [a=2, b=3], resources: {limits: {memory: 20m}}}
  db: {image: b}
networks:
  one: {labels: [a=2], ipam: {config: [{subnet: 10.0.0.0/24, ip_range: 10.0.0.128/25}, {subnet: 10.1.0.0/24}]}}
volumes: {v: {labels: [x=2, y=3]}}
