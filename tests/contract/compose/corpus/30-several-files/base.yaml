name: several
services:
  web: {image: a, environment: {A: "1"}, logging: {driver: json-file, options: {a: b}}}
x-common: {one: 1}
