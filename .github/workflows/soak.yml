# Runs `make soak` each night. A hosted runner ends a job after six hours, so the tests are divided among jobs.
name: Soak

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency: soak

jobs:
  soak:
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    strategy:
      fail-fast: false
      matrix:
        share: [1, 2, 3, 4, 5, 6, 7, 8]
    # The tests need Debian and root. They make namespaces, control groups and loop devices, and /var/tmp must
    # be a real disk.
    container:
      image: rust:1-bookworm
      options: --privileged --init --cgroupns=host
      volumes: ["/dev:/dev", "/mnt/trine:/var/tmp"]
    env:
      CARGO_INCREMENTAL: "0"
      CARGO_TARGET_DIR: /var/tmp/target
    steps:
      - uses: actions/checkout@v4
        with:
          # The tests of upgrades build earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
          generate-run-shell: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - name: Prepare
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          chmod 1777 /var/tmp
          apt-get update
          apt-get install -y --no-install-recommends iproute2 python3-pip python3-venv
      - run: make soak ROUND=${{ github.run_number }} SHARE=${{ matrix.share }} SHARES=${{ strategy.job-total }}
