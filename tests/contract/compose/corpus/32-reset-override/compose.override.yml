services:
  web:
    ports: !override ["8080:80"]
    environment: {B: !reset null, D: 4}
    volumes: !reset []
    labels: !override {m: 2}
    depends_on: !reset null
    networks: !reset []
    healthcheck: !override {test: y, retries: 2}
  gone: !reset {}
