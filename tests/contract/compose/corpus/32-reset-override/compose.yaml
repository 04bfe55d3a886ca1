services:
  web:
    image: a
    ports: ["80:80"]
    environment: {A: 1, B: 2, C: 3}
    command: [x]
    volumes: [/a, /b]
    labels: {l: 1}
    depends_on: [db]
    networks: [n]
    healthcheck: {test: x}
  db: {image: b}
  gone: {image: c}
networks: {n: }
volumes: {v: }
