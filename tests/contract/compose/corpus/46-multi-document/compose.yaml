services:
  web: {image: a, environment: {A: 1}}
---
services:
  web: {command: second, environment: {B: 2}}
  db: {image: b}
---
name: third-doc
