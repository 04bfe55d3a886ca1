services:
  web:
    image: a
    labels:
      html: "<a href='x'>&amp;</a>"
      control: "bell\x07 esc\x1b del\x7f nul"
      line: "a\u2028b\u2029c"
      emoji: "🚢"
      quote: '"'
      slash: "a/b\\c"
    command: ["<", ">", "&", "\r\n", "\b\f\v"]
