services:
  web:
    build: .
    develop:
      watch:
        - {path: ./src, action: sync, target: /app/src, ignore: [node_modules/, "*.tmp"], include: ["*.py"], initial_sync: true}
        - {path: package.json, action: rebuild}
        - {path: ./conf, action: sync+restart, target: /conf, ignore: x}
        - path: ./scripts
          action: sync+exec
          target: /scripts
          include: y
          exec: {command: reload now, user: root, privileged: true, working_dir: /x, environment: [A=1, B]}
        - {path: ./r, action: restart}
