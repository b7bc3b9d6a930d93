name: CI
on: push
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # lint and the upgrades need the history
          persist-credentials: false
      - uses: ./.github/actions/debian
        with:
          command: .ci/run
