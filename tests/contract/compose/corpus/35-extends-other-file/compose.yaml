services:
  web:
    extends: {file: common/services.yaml, service: app}
    environment: {B: "mine"}
    env_file: own.env
  worker:
    extends: {file: ./common/services.yaml, service: worker}
