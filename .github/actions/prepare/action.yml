name: prepare
description: Installs the toolchains of the tests, and restores the builds of an earlier run.
inputs:
  cache:
    description: Name of the job's cache.
    required: true
runs:
  using: composite
  steps:
    # The container's user doesn't own the checkout.
    - run: git config --global --add safe.directory "$PWD"
      shell: sh
    - uses: actions/setup-go@d35c59abb061a4a6fb18e82ac0862c26744d6ab5 # v5.5.0
      with:
        go-version: "1.26"
        cache: false
    # Without micromamba, the tests compile Kubernetes, helm and the cargo tools.
    - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462 # v2.0.7
      with:
        init-shell: none
    # Workspace crates are still rebuilt, because the checkout is newer than the cache.
    - uses: actions/cache@5a3ec84eff668545956fd18022155c47e93e2684 # v4.2.3
      with:
        path: |
          ~/.cache/quorate
          /usr/local/cargo/registry
          target
        key: ${{ inputs.cache }}-${{ hashFiles('Cargo.lock', 'rust-toolchain.toml', 'e2e/tools/*/go.sum') }}
        restore-keys: ${{ inputs.cache }}-
