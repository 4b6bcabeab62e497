# Runs the make targets of .ci/run.
name: test
on: [push, pull_request]

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: "0"

jobs:
  make:
    runs-on: ubuntu-24.04
    # Privileged, because the tests create networks and containers. /tmp is a volume, because containerd's overlayfs
    # can't be nested in Docker's. Memory limits need the host's root cgroup, and new loop devices its /dev.
    container:
      image: rust:1.95.0-bookworm
      options: --privileged --cgroupns=host --volume /dev:/dev --volume /tmp --sysctl net.ipv6.conf.all.disable_ipv6=0
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        target:
          - verify
          - test
          - test GROUPS="simulation-extra smoke"
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
          # `make verify` compares the version with the tags.
          fetch-depth: 0
      - uses: ./.github/actions/prepare
        with:
          cache: ${{ matrix.target }}
      - run: make ${{ matrix.target }}
