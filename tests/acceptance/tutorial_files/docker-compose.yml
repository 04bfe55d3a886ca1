version: '2'

services:
  web:
    build: .
    ports:
    - "5000:5000"
    volumes:
    - /app/
  flask:
    image: "cloud-native-app:latest"
