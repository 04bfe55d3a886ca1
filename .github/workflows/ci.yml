name: CI
on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * 1" # the weekly run of all tests
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ github.event_name == 'schedule' && 180 || 90 }}
    strategy:
      fail-fast: false
      matrix:
        debian: ["12", "13"]
        stage: [tests, packages, pythons]
        exclude:
          - {debian: "13", stage: pythons} # this stage unpacks its own Pythons
    container:
      image: debian:${{ matrix.debian }}
      # The tests start engines: they need the kernel's features, and a disk that can carry overlays.
      options: --privileged --cgroupns host --init --volume /tmp --volume /var/tmp
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # released versions are taken from the history
      - run: git config --global --add safe.directory "$PWD"
      - if: github.event_name != 'schedule' || matrix.stage != 'tests'
        run: .ci/run ${{ matrix.stage }}
      - if: github.event_name == 'schedule' && matrix.stage == 'tests'
        run: scripts/test --full
