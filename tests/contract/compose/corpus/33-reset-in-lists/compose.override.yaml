services:
  web:
    environment:
      A: !reset
    cap_add: !override [B, C]
    image: !override b
