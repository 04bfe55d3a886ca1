include:
  - path: [other/base.yaml, other/over.yaml]
    project_directory: ./other/dir
    env_file: [inc.env]
  - path: third.yaml
services:
  web: {image: "a:${TAG:-root}"}
