# Runs one command of the tests on Debian 12. The other workflows call it.
name: tests
on:
  workflow_call:
    inputs:
      command:
        type: string
        required: true
      test-release:
        description: Test the program in the artifact `release`, in place of a build of the source.
        type: boolean
        default: false
permissions:
  contents: read
jobs:
  tests:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95.0-bookworm
      # Labs make namespaces, mounts and cgroups, and their data cannot be on the container's overlay.
      options: --privileged --cgroupns=host --init
      volumes: [/var/lib/skep-lab, /tmp]
    timeout-minutes: 180
    env:
      SKEP_RELEASED_DIR: /opt/skep-released
    steps:
      - uses: actions/checkout@v4
        with:
          # The earlier releases are built from their commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-version: 2.9.0-0
          init-shell: none
      - uses: actions/cache@v4
        with:
          path: /opt/skep-released
          key: released-${{ hashFiles('scripts/common.sh') }}
      - name: Build the earlier releases
        run: |
          git config --global --add safe.directory '*'
          rustup component add clippy rustfmt
          apt-get update
          apt-get install -y --no-install-recommends libseccomp-dev
          scripts/build-released
      - if: inputs.test-release
        uses: actions/download-artifact@v4
        with:
          name: release
          path: /opt/release
      - if: inputs.test-release
        name: Unpack the package
        run: |
          dpkg -x /opt/release/*_amd64.deb /opt/package
          echo SKEP_BIN=/opt/package/usr/bin/skep >>"$GITHUB_ENV"
      - name: Test
        env:
          COMMAND: ${{ inputs.command }}
        run: bash -c "$COMMAND"
