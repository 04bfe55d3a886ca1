services:
  web:
    image: a
    volumes:
      - /var/lib/anon
      - data:/data
      - data2:/data2:ro
      - ./rel:/rel
      - ../up:/up:rw
      - ~/home:/home/x:ro
      - /abs:/abs:z
      - /abs2:/abs2:ro,rshared
      - named:/nocopy:nocopy
      - ./a/../b/:/target/../clean/
      - .:/dot
    volumes_from:
      - other:ro
      - container:foreign:rw
    tmpfs: /run
    read_only: true
  other:
    image: b
    tmpfs:
      - /tmp:size=64m,mode=1777
      - /var/run
volumes:
  data: {}
  data2:
  named:
    name: real-name
