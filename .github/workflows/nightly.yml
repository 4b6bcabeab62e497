# All tests and the advisories. Also simulation, mutation testing and fuzzing beyond the fixed seeds and corpus.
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
