services:
  web: {image: a}
  x: {image: b, profiles: [x]}
  y: {image: c, profiles: [y]}
  z: {image: c, profiles: [z]}
