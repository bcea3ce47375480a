name: Schedule

on:
  schedule:
    - cron: "17 3 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: .ci/deny advisories

  long-tests:
    runs-on: ubuntu-24.04
    # GitHub ends a job after six hours, so several jobs share the tests.
    strategy:
      fail-fast: false
      matrix:
        part: [1, 2, 3, 4, 5, 6, 7, 8]
    container:
      image: rust:1.95-bookworm
      # The tests mount file systems and create network namespaces, and their services need a parent that reaps them.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # The tests build earlier releases.
          persist-credentials: false
      - uses: ./.github/actions/set-up
      - run: tests/packages --long
      - run: tests/long --all --part ${{ matrix.part }}/${{ strategy.job-total }}
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-${{ matrix.part }}
          path: target/long
