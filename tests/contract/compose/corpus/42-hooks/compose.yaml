services:
  web:
    image: a
    post_start:
      - command: ./do_something.sh --now
        user: root
        privileged: true
        working_dir: /work
        environment: [FOO=BAR, EMPTY]
      - command: ["echo", "two words"]
    pre_stop:
      - command: ./flush.sh
        environment: {A: 1}
