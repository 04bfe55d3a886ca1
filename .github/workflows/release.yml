name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container: debian:13
    env:
      DEBFULLNAME: ${{ vars.DEBFULLNAME }}
      DEBEMAIL: ${{ vars.DEBEMAIL }}
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the version number depends on the tag
      - run: git config --global --add safe.directory "$PWD"
      - run: ARCH=amd64 scripts/package
      - run: ARCH=arm64 scripts/package
      - name: Check that the tag matches the version
        run: test "v$(dpkg-deb -f dist/sampan_*.deb Version)" = "$GITHUB_REF_NAME"
      - name: Collect the files and their checksums
        run: |
          mkdir dist/release
          cp dist/*.deb dist/arm64/sampan_*.deb dist/release
          cp dist/sampan dist/release/sampan-linux-amd64
          cp dist/arm64/sampan dist/release/sampan-linux-arm64
          cd dist/release
          sha256sum sampan* >SHA256SUMS
      - uses: actions/upload-artifact@v4
        with:
          name: sampan-${{ github.ref_name }}
          path: dist/release
          if-no-files-found: error
