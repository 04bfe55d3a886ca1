include:
  - sub/compose.yaml
services:
  web: {image: a, depends_on: [db], networks: [default, shared], volumes: ["data:/d"]}
