services:
  fourth: {image: d, configs: [c]}
configs: {c: {file: ./other/dir/c.txt}}
