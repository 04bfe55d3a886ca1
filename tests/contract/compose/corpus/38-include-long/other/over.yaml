services:
  inc: {environment: {X: "1"}}
configs: {c: {file: ./c.txt}}
