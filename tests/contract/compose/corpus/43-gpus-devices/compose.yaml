services:
  all: {image: a, gpus: all}
  list:
    image: a
    gpus:
      - driver: nvidia
        count: 2
        capabilities: [gpu]
        options: {a: b}
      - {driver: other, device_ids: ["1"]}
      - {count: all}
