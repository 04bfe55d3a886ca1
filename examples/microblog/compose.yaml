# The whole application: docker compose up, or sampan compose up
services:
  web:
    build: .
    image: microblog:latest
    ports: ["${PORT:-8000}:5000"]
    environment:
      SECRET_KEY: ${SECRET_KEY:-only-for-trying-out}
      DATABASE_URL: mysql+pymysql://microblog:change-me@mysql/microblog
      ELASTICSEARCH_URL: http://elasticsearch:9200
    depends_on:
      mysql: {condition: service_healthy}
      elasticsearch: {condition: service_started}
    restart: unless-stopped
  mysql:
    image: mysql/mysql-server:5.7
    environment:
      MYSQL_RANDOM_ROOT_PASSWORD: "yes"
      MYSQL_DATABASE: microblog
      MYSQL_USER: microblog
      MYSQL_PASSWORD: change-me
    # the image says how; its half a minute between two looks is long for a first start
    healthcheck: {interval: 3s, start_period: 5m}
    volumes: [database:/var/lib/mysql]
  elasticsearch:
    image: docker.elastic.co/elasticsearch/elasticsearch-oss:6.1.1
    environment: {discovery.type: single-node}
volumes:
  database:
