services:
  web:
    image: a
    ports:
      - "8080:80"
      - "127.0.0.1:8081:81"
      - {target: 82, published: "8082"}
