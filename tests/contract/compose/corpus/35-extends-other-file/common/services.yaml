services:
  app:
    extends: {file: deeper/base.yaml, service: base}
    build: ./ctx
    volumes: [./data:/data, named:/n, ~/h:/h]
    env_file: common.env
    environment: {A: common, B: common}
    develop: {watch: [{path: ./src, action: rebuild}]}
  worker:
    extends: app
    command: work
