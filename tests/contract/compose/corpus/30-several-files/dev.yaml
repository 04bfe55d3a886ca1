services:
  web:
    build: .
    environment: {A: "2", B: "3"}
    logging: {driver: syslog, options: {c: d}}
  extra: {image: e}
