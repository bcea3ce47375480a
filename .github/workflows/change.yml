name: Change

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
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
      - run: .ci/run
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: times
          path: target/times
