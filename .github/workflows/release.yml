# Makes a draft of a release for each tag. docs/howto/releasing.md has the steps around it.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
jobs:
  release:
    runs-on: ubuntu-24.04
    container: rust:1.95-bookworm
    timeout-minutes: 240
    env:
      GH_TOKEN: ${{ github.token }}
      DOWNLOADS: ${{ github.server_url }}/${{ github.repository }}/releases/download/${{ github.ref_name }}
    steps:
      - uses: actions/checkout@v4
      - name: Install the tools
        run: |
          git config --global --add safe.directory "$PWD"
          dpkg --add-architecture arm64
          apt-get update
          apt-get install -y --no-install-recommends libseccomp-dev libseccomp-dev:arm64 gcc-aarch64-linux-gnu \
            libc6-dev-arm64-cross gcc-mingw-w64-x86-64-win32 rpm zip gh python3-pip
          pip install --break-system-packages ziglang cargo-zigbuild
          rustup target add aarch64-unknown-linux-gnu x86_64-pc-windows-gnu aarch64-apple-darwin x86_64-apple-darwin
          cargo install --locked mdbook@0.5.2
      - name: Build
        run: |
          cargo xtask dist --all --downloads "$DOWNLOADS"
          cargo xtask book
          tar -C target -czf manual.tar.gz book
      - name: Publish a draft
        run: gh release create "$GITHUB_REF_NAME" --draft --notes "See CHANGELOG.md." target/dist/* manual.tar.gz
