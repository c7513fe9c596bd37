# THIS WORKFLOW HAS NEVER RUN. `make lint` checks it with actionlint, but the project has had neither
# a runner of GitHub nor a Mac. Expect to adjust it, and then remove this note and the one in TESTING.md.
name: CI

on:
  push:
    branches: [main]
    tags: ['v*']
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  linux:
    name: ${{ matrix.name }} on Linux
    strategy:
      fail-fast: false
      matrix:
        include:
          - { name: tests, command: .ci/run, artifact: site }
          - { name: release, command: make release, artifact: packages }
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    # The suites expect Debian 12. They mount file systems on loop devices and create network
    # namespaces, so they need root and the devices of the host.
    container:
      image: rust:bookworm
      options: --privileged --init
      volumes:
        - /dev:/dev
        - /usr/local/lib/android:/unused/android
        - /usr/share/dotnet:/unused/dotnet
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 22
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - name: Prepare the machine
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          # Ubuntu's restriction would stop bubblewrap.
          echo 0 >/proc/sys/kernel/apparmor_restrict_unprivileged_userns
          # The builds need the space.
          find /unused -mindepth 2 -delete
          # Stores react to disk usage, and the runner's disk is more than half full.
          truncate --size 24G /scratch.img
          mkfs.ext4 -q /scratch.img
          mount --mkdir -o loop,discard /scratch.img /scratch
          chmod 1777 /scratch
      - run: ${{ matrix.command }}
        env:
          TMPDIR: /scratch
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.artifact }}
          path: target/${{ matrix.artifact }}
          if-no-files-found: error
      - uses: actions/upload-artifact@v6
        if: failure()
        with:
          name: logs-of-${{ matrix.name }}
          path: target/results

  # The packages for macOS are built on Linux, so these are the files that users get. Tests that need
  # /proc or small file systems are left out.
  macos:
    name: tests on ${{ matrix.runner }}
    needs: linux
    if: ${{ !cancelled() }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - { runner: macos-15, platform: aarch64-apple-darwin }
          - { runner: macos-15-intel, platform: x86_64-apple-darwin }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    env:
      BUILD: ${{ github.workspace }}/target/debug
      SPANLOG: ${{ github.workspace }}/target/prefix/bin/spanlog
      SPANLOG_PREFIX: ${{ github.workspace }}/target/prefix
      SPANLOG_NODE_PROJECT: ${{ github.workspace }}/target/node
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 22
      - uses: actions/setup-python@v6
        with:
          python-version: '3.13'
      - uses: actions/download-artifact@v7
        with:
          name: packages
          path: target/packages
      - name: Create an empty volume for the stores
        run: |
          hdiutil create -size 24g -type SPARSE -fs APFS -volname scratch "$RUNNER_TEMP/scratch"
          hdiutil attach "$RUNNER_TEMP/scratch.sparseimage"
          echo TMPDIR=/Volumes/scratch >>"$GITHUB_ENV"
      - name: Install the packages
        run: |
          pip install --constraint tools/xtask/requirements/test.txt pytest pytest-timeout
          pip install --no-index --find-links target/packages --only-binary :all: spanlog
          mkdir "$SPANLOG_PREFIX" "$SPANLOG_NODE_PROJECT"
          node tools/packaging/npm.mjs install target/packages "$SPANLOG_NODE_PROJECT"
          tar -xzf target/packages/spanlog-*-${{ matrix.platform }}.tar.gz --strip-components=1 -C "$SPANLOG_PREFIX"
          sed -i '' "s|^prefix=.*|prefix=$SPANLOG_PREFIX|" "$SPANLOG_PREFIX/lib/pkgconfig/spanlog.pc"
      - name: Test the wheel
        working-directory: bindings-python
        run: |
          ulimit -n 4096
          python -m pytest tests/test_{scenarios,store,queue,buffers,closed,errors,lookup,parked,policy}.py
      - name: Test the npm package
        if: ${{ !cancelled() }}
        run: |
          ulimit -n 4096
          cp -R bindings-node/test tests/scenarios "$SPANLOG_NODE_PROJECT"
          cd "$SPANLOG_NODE_PROJECT"
          node --test test/{scenarios,closed,jobs,policy,shared,verification,waiting}.test.js
      - name: Build the crate, and follow the tutorials in all languages and with the command
        if: ${{ !cancelled() }}
        run: |
          tools/setup.sh
          cargo build --locked --package spanlog
          python -m pytest tests/documents
