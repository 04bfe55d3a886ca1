services:
  web: {image: a, depends_on: [db]}
  db: {image: b, volumes: [v:/v]}
  other: {image: c, volumes: [w:/w]}
volumes: {v: , w: }
