name: Set up
description: Prepares Rust's Debian container for `cargo xtask`, which installs all other tools.

runs:
  using: composite
  steps:
    # A runner may have only 14 GB free, and Java's brokers reject sends when the disk is 90 % full. A job that needs more
    # space mounts the runner's /usr, which has large toolchains for other languages.
    - if: runner.environment == 'github-hosted'
      run: |
        rm -rf /runner/usr/{local/lib/android,local/.ghcup,share/dotnet,share/swift}
        df -h . /tmp
      shell: bash
    # The container runs as root, and the checkout belongs to the runner's user.
    - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash
    # The image of a release copies this system's libraries, and Debian keeps only the sources of current versions.
    - run: apt-get update && apt-get upgrade --yes
      shell: bash
      env:
        DEBIAN_FRONTEND: noninteractive
    # rust-toolchain.toml names the version.
    - run: rustup toolchain install
      shell: bash
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
