name: shop
x-logging: &log
  logging: {driver: json-file, options: {max-size: "10m", max-file: "3"}}
services:
  proxy:
    <<: *log
    image: traefik:v3
    command:
      - --providers.docker=true
      - --entrypoints.web.address=:80
    ports: ["80:80", "443:443"]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]
    networks: [edge]
    depends_on: {api: {condition: service_healthy}}
  api:
    <<: *log
    build: {context: ./api, target: production, args: [VERSION]}
    environment: {DATABASE_URL: "postgres://app:${DB_PASSWORD:-secret}@db/app", LOG_LEVEL: "${LOG_LEVEL:-info}"}
    healthcheck: {test: wget -qO- localhost:8000/health, interval: 5s, retries: 10}
    labels:
      - traefik.enable=true
      - traefik.http.routers.api.rule=Host(`api.localhost`) && PathPrefix(`/`)
    networks: [edge, inner]
    secrets: [jwt]
    depends_on: [db, cache]
    deploy: {replicas: 2, resources: {limits: {memory: 256M}}}
  db:
    <<: *log
    image: postgres:16
    environment: {POSTGRES_PASSWORD_FILE: /run/secrets/db}
    volumes: ["pg:/var/lib/postgresql/data", "./init.sql:/docker-entrypoint-initdb.d/init.sql:ro"]
    secrets: [db]
    networks: [inner]
    shm_size: 256mb
    stop_grace_period: 1m
  cache: {image: "redis:7", command: redis-server --save 60 1 --loglevel warning, networks: [inner], tmpfs: /data}
networks: {edge: , inner: {internal: true}}
volumes: {pg: {labels: {backup: "daily"}}}
secrets: {jwt: {environment: JWT}, db: {file: ./db.txt}}
