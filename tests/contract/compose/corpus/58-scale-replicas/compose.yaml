services:
  a: {image: a, scale: 3}
  b: {image: a, deploy: {replicas: 2}}
  c: {image: a, scale: 2, deploy: {replicas: 2}}
  d: {image: a, scale: 2, deploy: {}}
  e: {image: a, deploy: {mode: global, resources: {limits: {memory: 1g}}}, mem_limit: 1g}
