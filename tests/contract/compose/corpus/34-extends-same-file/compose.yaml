services:
  base:
    image: a
    environment: {A: base, B: base}
    command: base
    ports: ["80"]
    volumes: [./x:/x]
    labels: [a=1]
    depends_on: [db]
  mid:
    extends: base
    environment: [B=mid, C=mid]
  top:
    extends: {service: mid}
    command: top
    ports: ["81"]
    volumes: [./y:/y]
    networks: [n]
  db: {image: b}
networks: {n: }
