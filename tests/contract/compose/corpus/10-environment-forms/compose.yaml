services:
  map:
    image: a
    environment:
      STRING: text
      NUMBER: 12
      FLOAT: 1.50
      BIG: 12345678901234567890
      EXP: 1e10
      BOOL: true
      QUOTED: "yes"
      OLDBOOL: yes
      EMPTY: ""
      INHERITED:
      MISSING:
      OCTAL: 0755
      HEX: 0x1F
      SEXAGESIMAL: 22:22
      NULLTEXT: "null"
      DOLLAR: a$$b
      UNICODE: "Grüße, 世界"
      AMP: "a<b>&c"
      TABS: "one\n\ttwo\n"
      MULTI: |
        one
        two
  list:
    image: a
    environment:
      - A=1
      - B=
      - INHERITED
      - MISSING
      - C=x=y
      - D="quoted"
      - A=2
      - =nameless
