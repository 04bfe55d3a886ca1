services:
  web: {image: a, environment: {A: 1, B: 2}, cap_add: [A]}
