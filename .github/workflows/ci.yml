name: CI
on:
  push:
    branches: [main]
  pull_request:
  schedule:
    # New advisories appear without a change of the code.
    - cron: "17 5 * * 1"
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
jobs:
  fast:
    name: Checks and tests without root
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: Swatinem/rust-cache@v2
      - run: cargo xtask test
  suite:
    name: Whole suite
    needs: fast
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          cache: false
      # The suite starts Kubernetes and needs root. It fetches the Consul for comparisons from Debian's archive.
      - name: Run the suite as root
        run: sudo --preserve-env env "PATH=$PATH" "RUSTUP_HOME=$HOME/.rustup" .ci/run
        env:
          DEBIAN_MIRROR: ${{ vars.DEBIAN_MIRROR }}
  audit:
    name: Advisories, workflows, alerts and site
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      - run: cargo xtask audit
      - run: cargo xtask sbom
      - run: cargo xtask site
      - run: sudo apt-get update
      - run: cargo xtask alerts
