name: Some Name-X_1
services: {web: {image: a, environment: {N: "${COMPOSE_PROJECT_NAME}"}}}
volumes: {v: }
