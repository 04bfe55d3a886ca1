services: {web: {image: a, networks: [used]}}
networks: {used: , unused: }
volumes: {unused: }
secrets: {unused: {file: ./x}}
configs: {unused: {content: x}}
