name: Release
on:
  push:
    tags: ['v*']
permissions:
  contents: read
jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/debian
        with:
          command: |
            cmake/packages build
            cmake/portable/build --for x86_64 /dist
            cmake/portable/build --for aarch64 /dist
            bindings/python/wheel --pure /dist
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: dist/nexus*
          if-no-files-found: error
  # Only this job may write, and it runs nothing that the build has downloaded.
  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: dist
      - env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          ls "nexus-${GITHUB_REF_NAME#v}-linux-x86_64.tar.gz" # the tag must be the version
          sha256sum nexus* >SHA256SUMS
          gh release view "$GITHUB_REF_NAME" || gh release create "$GITHUB_REF_NAME" --verify-tag --notes "See CHANGELOG.md."
          gh release upload "$GITHUB_REF_NAME" --clobber nexus* SHA256SUMS
