# Runs every test. The nightly workflow and the release workflow call it.
name: test-all
on: [workflow_call, workflow_dispatch]

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: "0"

jobs:
  make:
    runs-on: ubuntu-24.04
    # test.yml explains the options.
    container:
      image: rust:1.95.0-bookworm
      options: --privileged --cgroupns=host --volume /dev:/dev --volume /tmp --sysctl net.ipv6.conf.all.disable_ipv6=0
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
          # Some tests upgrade from the previous release.
          fetch-depth: 0
      - uses: ./.github/actions/prepare
        with:
          cache: test-all
      # CI must not skip the Node.js and Java client tests.
      - run: apt-get update && apt-get install --yes --no-install-recommends nodejs npm default-jdk-headless maven
      - run: make test-all
