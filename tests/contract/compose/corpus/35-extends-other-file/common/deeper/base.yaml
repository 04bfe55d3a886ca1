services:
  base: {restart: always, volumes: ["./deep:/deep"], labels: {deep: "yes"}}
