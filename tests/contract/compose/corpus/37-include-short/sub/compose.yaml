services:
  db: {image: "pg:${TAG}", volumes: ["./init:/init", "data:/data"], env_file: db.env, networks: [shared]}
volumes: {data: }
networks: {shared: {internal: true}}
