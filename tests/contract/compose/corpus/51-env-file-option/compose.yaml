services: {web: {image: "a:${T}", environment: {U: "${U}"}}}
