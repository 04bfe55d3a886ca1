services:
  web: {image: a}
  debug: {image: b, profiles: [debug, debug]}
  test: {image: c, profiles: ["test", debug], depends_on: [web], volumes: [v:/v]}
  other: {image: d, profiles: [never], networks: [unused], volumes: [w:/w]}
networks: {unused: }
volumes: {v: , w: }
