services:
  web:
    image: a
    networks: [ext, named]
    volumes: [ext:/e, named:/n, old:/o]
    secrets: [s]
    configs: [c]
networks:
  ext: {external: true}
  named: {external: true, name: real}
volumes:
  ext: {external: true}
  named: {external: true, name: real}
  old: {external: {name: legacy-name}}
secrets:
  s: {external: true}
configs:
  c: {external: true, name: real-config}
