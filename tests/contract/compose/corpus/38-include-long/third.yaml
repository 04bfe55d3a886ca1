include: [fourth.yaml]
services:
  third: {image: c}
