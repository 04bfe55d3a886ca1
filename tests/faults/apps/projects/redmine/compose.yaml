# Like the Compose file that is published for Redmine, this file has no depends_on and no named volume.
services:
  web:
    image: redmine:bookworm
    restart: always
    environment: {SECRET_KEY_BASE: not-a-secret}
    labels:
      org.sampan.domain: redmine.test
  db:
    image: postgres
    restart: always
    environment: {POSTGRES_USER: redmine, POSTGRES_PASSWORD: secret, POSTGRES_DB: redmine}
