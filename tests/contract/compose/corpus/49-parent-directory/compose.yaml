services: {web: {image: a, build: ./x, volumes: ["./y:/y"]}}
