services:
  web:
    image: a
    build: ./a/./b//c/../d
    volumes: ["./:/one", "../..:/two", "././x:/three/", "/x//y/:/four"]
    env_file: [{path: ./no.env, required: false}]
    label_file: ./l
configs: {c: {file: "~/c"}}
secrets: {s: {file: ./a/../s}}
