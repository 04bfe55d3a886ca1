services:
  one:
    image: a
    env_file: a.env
    environment: {OWN: "wins", FROM_ENV: }
  list:
    image: a
    env_file: [a.env, ./sub/b.env]
  long:
    image: a
    env_file:
      - path: a.env
        required: true
      - path: missing.env
        required: false
      - path: raw.env
        format: raw
