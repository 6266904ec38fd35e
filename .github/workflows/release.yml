# Makes a draft of a release for each tag, if its package passes all tiers.
# docs/contributing/releasing.md has the other steps.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  build:
    runs-on: ubuntu-24.04
    container: rust:1.95.0-bookworm
    timeout-minutes: 240
    env:
      DOWNLOADS: ${{ github.server_url }}/${{ github.repository }}/releases/download/${{ github.ref_name }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Install the tools
        run: |
          git config --global --add safe.directory "$PWD"
          dpkg --add-architecture arm64
          apt-get update
          apt-get install -y --no-install-recommends libseccomp-dev libseccomp-dev:arm64 gcc-aarch64-linux-gnu \
            libc6-dev-arm64-cross gcc-mingw-w64-x86-64-win32 rpm zip python3-pip
          pip install --break-system-packages ziglang==0.17.1 cargo-zigbuild==0.24.1
          rustup target add aarch64-unknown-linux-gnu x86_64-pc-windows-gnu aarch64-apple-darwin x86_64-apple-darwin
          cargo install --locked mdbook@0.5.2
      - name: Build
        run: |
          cargo xtask dist --all --downloads "$DOWNLOADS"
          cargo xtask book
          tar -C target -czf target/dist/manual.tar.gz book
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/dist
  test:
    needs: build
    strategy:
      fail-fast: false
      matrix:
        tier: [smoke, ci, swarm, data, servers, takeovers, simulator, databases, sites, systems]
    uses: ./.github/workflows/tests.yml
    with:
      command: ./test --tier ${{ matrix.tier }}
      test-release: true
  # Only this job can write, and it runs no code of the repository or its dependencies.
  publish:
    needs: test
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
          path: release
      - run: gh release create "$GITHUB_REF_NAME" --draft --notes "See CHANGELOG.md." release/*
