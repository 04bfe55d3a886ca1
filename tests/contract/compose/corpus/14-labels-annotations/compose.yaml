services:
  map:
    image: a
    labels: {a: 1, b: true, c: , d: "x", e: 1.5}
    annotations: {io.example.a: "1", b: two}
    label_file: more.labels
  list:
    image: a
    labels: ["a=1", "b", "c=d=e"]
    annotations: [x=1]
    label_file:
      - more.labels
      - ./other.labels
