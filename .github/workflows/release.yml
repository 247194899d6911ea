# docs/internals/releases.md#publishing-a-release lists the variable and the secrets that this workflow needs.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

env:
  REGISTRY: ${{ vars.REGISTRY }}

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: cargo xtask publish check "$GITHUB_REF_NAME" "$REGISTRY"

  packages:
    needs: check
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 300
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
      - run: cargo xtask packages
      - run: cargo xtask sources
      - uses: actions/upload-artifact@v6
        with:
          name: artifacts-${{ runner.arch }}
          path: target/artifacts
          if-no-files-found: error
          compression-level: 0

  # The tests' own Docker engine cannot start on a runner, so this job uses that of the runner.
  image:
    needs: packages
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          name: artifacts-${{ runner.arch }}
          path: target/artifacts
      - run: packaging/container/smoke-test.sh target/artifacts/ferromq-*-image-*.tar

  github:
    needs: image
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          path: target/downloads
      - run: cargo xtask publish github "$GITHUB_REPOSITORY" target/downloads/*
        env:
          GH_TOKEN: ${{ github.token }}

  registry:
    # The sources must be available before the image is.
    needs: github
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container:
      image: rust:1-bookworm
      # buildah creates namespaces.
      options: --privileged
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - uses: actions/download-artifact@v7
        with:
          path: target/downloads
      - run: cargo xtask publish registry "$REGISTRY" target/downloads/*
        env:
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
