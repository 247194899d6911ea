name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        command:
          - .ci/run --full
          - cargo xtask stress --minutes 30
          - cargo xtask advisories
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container:
      image: rust:1-bookworm
      # Tests create namespaces, and mount overlays in /tmp. The action `setup` frees disk space in /runner.
      options: --init --privileged --volume /tmp --volume /usr:/runner/usr
    steps:
      - uses: actions/checkout@v5
        with:
          # Tests build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: ${{ matrix.command }}
