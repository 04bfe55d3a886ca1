services: {web: {image: "a:${T}", build: ., env_file: e.env, volumes: ["./y:/y"]}}
