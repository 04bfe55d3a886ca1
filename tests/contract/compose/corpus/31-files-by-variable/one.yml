services: {web: {image: a}}
