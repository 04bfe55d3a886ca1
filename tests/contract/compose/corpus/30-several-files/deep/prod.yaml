name: last-name
services:
  web: {volumes: ["./here:/x"], env_file: deep/p.env, scale: 3}
