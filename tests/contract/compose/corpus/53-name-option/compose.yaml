name: from-file
services: {web: {image: a, volumes: [v:/v]}}
volumes: {v: {name: "${COMPOSE_PROJECT_NAME}-vol"}}
