# Builds and publishes a release when a tag such as v1.2.3 is pushed.
name: release
on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test-all:
    uses: ./.github/workflows/test-all.yml

  make:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95.0-bookworm
      options: --privileged --volume /tmp --sysctl net.ipv6.conf.all.disable_ipv6=0
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
          # One test upgrades from the previous release.
          fetch-depth: 0
      # The container's user doesn't own the checkout.
      - run: git config --global --add safe.directory "$PWD"
      - uses: actions/setup-go@d35c59abb061a4a6fb18e82ac0862c26744d6ab5 # v5.5.0
        with:
          go-version: "1.26"
          cache: false
      - run: make test GROUPS="release emulated"
      # With the same profile, the published server is the tested one.
      - run: make release PROFILES=bin/release
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: release
          path: bin/release
          if-no-files-found: error

  # Only this job has write permissions, and it compiles nothing.
  publish:
    needs: [test-all, make]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - uses: actions/download-artifact@d3f86a106a0bac45b974a628896c90dbdf5c8093 # v4.3.0
        with:
          name: release
          path: bin/release
      - run: make publish REGISTRY=ghcr.io/${{ github.repository_owner }}
        env:
          GH_TOKEN: ${{ github.token }}
          REGISTRY_USER: ${{ github.actor }}
          REGISTRY_PASSWORD: ${{ github.token }}
