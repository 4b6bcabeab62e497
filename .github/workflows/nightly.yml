# All tests and the advisories. Also chaos trials, simulation, mutation testing and fuzzing with new seeds.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test-all:
    uses: ./.github/workflows/test-all.yml

  chaos:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95.0-bookworm
      # Trials create cgroups and loop devices.
      options: --privileged --cgroupns=host --volume /dev:/dev
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
        with:
          cache: chaos
      - run: make chaos ARGS="--minutes 120 --jobs 4"
      - if: failure()
        uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: chaos
          path: bin/chaos

  search:
    runs-on: ubuntu-24.04
    container: rust:1.95.0-bookworm
    timeout-minutes: 350
    strategy:
      fail-fast: false
      matrix:
        include:
          - target: simulate
            arguments: --seeds 10000 --first ${{ github.run_number }}0000
          - target: simulate
            arguments: --takeover --seeds 10000 --first ${{ github.run_number }}0000
          - target: simulate-raft
            arguments: --seeds 10000 --seed ${{ github.run_number }}0000
          - target: mutants
          - target: advisories
          - target: fuzz
            arguments: --seconds 600
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
        with:
          cache: ${{ matrix.target }}
      - run: make ${{ matrix.target }} ARGS="${{ matrix.arguments }}"
      - if: failure() && matrix.target == 'fuzz'
        uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: findings
          path: dev/fuzz/findings
