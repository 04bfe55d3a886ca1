services: {web: {command: x}, db: {image: b}}
