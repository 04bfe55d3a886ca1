services:
  web:
    image: mosquitto:bookworm
    restart: always
    ports: ["1883:1883"]
    volumes: ["data:/mosquitto/data"]
volumes:
  data:
