services:
  inc: {image: "b:${TAG}", volumes: ["./v:/v"], build: .}
