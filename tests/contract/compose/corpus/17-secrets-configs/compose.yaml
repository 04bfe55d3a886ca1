services:
  web:
    image: a
    secrets:
      - plain
      - source: from_env
        target: /etc/secret
        uid: "103"
        gid: "103"
        mode: 0440
      - {source: driver, mode: "0400"}
    configs:
      - inline
      - source: from_file
        target: /etc/conf
        uid: "1000"
        mode: 0644
      - from_env
secrets:
  plain: {file: ./secret.txt}
  from_env: {environment: SECRET}
  driver: {driver: vault, driver_opts: {path: x}, template_driver: golang, labels: {a: b}, file: ./x}
configs:
  inline:
    content: |
      hello=${WHO}
      price=$$5
  from_file:
    file: ../conf.ini
    name: other-name
    labels: [k=v]
    template_driver: golang
  from_env: {environment: CONFIG}
