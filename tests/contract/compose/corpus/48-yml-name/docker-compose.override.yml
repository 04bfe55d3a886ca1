services: {web: {ports: ["80"]}}
