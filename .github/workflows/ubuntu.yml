# Runs directly on the runners, because a container would hide their AppArmor and systemd.
name: Ubuntu
on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "47 3 * * 1" # public images and Ubuntu's kernels change without a commit
permissions:
  contents: read
jobs:
  install:
    strategy:
      fail-fast: false
      matrix:
        ubuntu: ["24.04", "26.04"]
    runs-on: ubuntu-${{ matrix.ubuntu }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - run: sudo scripts/install
      - run: sudo sampan setup
      - name: Serve a page over HTTPS
        run: |
          sudo sampan run -d --name hello --label org.sampan.domain=hello.localhost nginx
          curl --insecure --fail --retry 10 --retry-delay 3 --retry-all-errors https://hello.localhost
          sudo sampan rm -f hello
      - run: sudo scripts/demo --check
      - if: failure()
        run: |
          sudo journalctl --no-pager -u sampan
          sudo journalctl --no-pager -k --grep apparmor
