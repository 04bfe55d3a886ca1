x-top: {a: 1, b: [1, 2.5, true, null, "x"], nested: {deep: yes}}
x-text: some text
services:
  web:
    image: a
    x-service: {k: v}
    build: {context: ., x-build: 1}
    deploy: {x-deploy: true, resources: {limits: {cpus: "1", x-lim: 2}}}
    healthcheck: {test: x, x-h: 1}
    networks: {default: {x-n: 1}}
    ports: [{target: 80, x-port: 1}]
    volumes: [{type: volume, target: /x, x-vol: 1}]
networks: {default: {x-net: a}}
volumes: {v: {x-v: 1}}
