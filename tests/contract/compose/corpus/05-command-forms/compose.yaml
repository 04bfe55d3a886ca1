services:
  shell: {image: a, command: 'sh -c "echo hello && sleep 1"', entrypoint: /entry.sh --flag 'a b'}
  list: {image: a, command: [echo, "a b", "$$HOME"], entrypoint: ["/bin/sh", "-c"]}
  cleared: {image: a, command: [], entrypoint: []}
  empty: {image: a, command: "", entrypoint: ""}
  null_: {image: a, command: null, entrypoint: ~}
  escapes:
    image: a
    command: echo a\ b "c \"d\"" 'e \f' `g h` $$(i j)
  folded:
    image: a
    command: >
      bundle exec
      thin -p 3000
  pipe:
    image: a
    command: |
      echo one
      two
