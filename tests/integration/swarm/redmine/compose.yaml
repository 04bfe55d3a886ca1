x-sampan: {update: {order: atomic, timeout: 3m}}
x-redmine: &redmine
  image: redmine
  init: true
  environment: {SECRET_KEY_BASE: not-a-secret}
  secrets: [db_password]
  volumes: ["./database.yml:/etc/redmine/default/database.yml:ro"]
services:
  db:
    image: postgres
    restart: always
    shm_size: 128m
    environment: {POSTGRES_USER: redmine, POSTGRES_PASSWORD: secret, POSTGRES_DB: redmine}
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 3s, retries: 100}
    volumes: ["database:/var/lib/postgresql/data"]
  migrate:
    <<: *redmine
    command: bundle exec rake db:migrate
    depends_on: {db: {condition: service_healthy}}
  web:
    <<: *redmine
    build: .
    restart: always
    labels: {org.sampan.domain: redmine.test}
    depends_on: {migrate: {condition: service_completed_successfully}}
  worker:
    <<: *redmine
    restart: always
    command: [bundle, exec, ruby, -r./config/environment, -e, "loop { Issue.where(done_ratio: 0).update_all(done_ratio: 100); sleep 1 }"]
    depends_on: {migrate: {condition: service_completed_successfully}}
jobs:
  estimate:
    image: postgres
    secrets: [db_password]
    entrypoint: [sh, -c, "PGPASSWORD=$$(cat /run/secrets/db_password) psql -h db -U redmine -c 'UPDATE issues SET estimated_hours = 1'"]
    triggers: {schedule: [{cron: "* * * * *"}]}
secrets: {db_password: {file: db_password}}
volumes: {database: {}}
