name: ${PROJECT}
services:
  web:
    image: "nginx:${TAG}"
    environment:
      A: "${PLAIN}|${SINGLE}|${DOUBLE}|${COMMENT}|${EXPANDED}|${EXPORTED}|${YAMLISH}|${SPACED}|${HASH}"
      B: "${MULTILINE}"
      C: "${RAW}"
      D: "${OUTSIDE}${ESCAPE}"
      INHERIT:
