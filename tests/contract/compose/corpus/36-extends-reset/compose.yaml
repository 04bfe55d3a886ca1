services:
  base: {image: a, environment: {A: 1, B: 2}, ports: ["80:80"], command: x}
  web:
    extends: base
    ports: !reset []
    environment: !override {C: 3}
    command: !reset null
