# Both containers: sampan compose up, or docker compose up
services:
  web:
    build: .
    image: cloud-native-app:latest
    ports:
      - "${PORT:-5000}:5000"
    depends_on:
      - mongodb
  mongodb:
    image: mongo:7
    volumes:
      - tweets:/data/db
volumes:
  tweets:
