# Builds the deb, the rpm, the tarball and the OCI image of a tag. It publishes nothing: the files and their
# checksums are an artifact of the run.
name: Packages

on:
  push:
    tags: ["**"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      # The program needs the glibc of the system that builds it, so this is the oldest supported Debian.
      image: rust:1-bookworm
      # mmdebstrap mounts /proc and /dev while it fills the image.
      options: --privileged
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Build
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          make package PROFILE=dist
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: dist/
          if-no-files-found: error
