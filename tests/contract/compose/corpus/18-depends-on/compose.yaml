services:
  web:
    image: a
    depends_on:
      db: {condition: service_healthy, restart: true}
      migrate: {condition: service_completed_successfully}
      cache: {condition: service_started, required: false}
      optional: {condition: service_started, required: false}
  db: {image: b, healthcheck: {test: pg_isready}}
  migrate: {image: c, depends_on: [db]}
  cache: {image: d}
  optional: {image: e, profiles: [extra]}
