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
      image: rust:1.100-bookworm
      # The tests mount file systems and create network namespaces, and their services need a parent that reaps them.
      # They keep their files in /dev/shm, which has only 64 MB by default.
      options: --privileged --init --tmpfs /dev/shm:exec,mode=1777,size=10g
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # The tests build earlier releases.
          persist-credentials: false
      - uses: ./.github/actions/set-up
      - run: tests/packages --long
      - run: . .ci/profile.sh && tests/long --all --part ${{ matrix.part }}/${{ strategy.job-total }}
        shell: bash
        timeout-minutes: 330
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: logs-${{ matrix.part }}
          path: target/long
