# Publishes a release for a tag such as v0.1.0. CONTRIBUTING.md lists the settings that it needs.
name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    env:
      IMAGE_REPOSITORY: ${{ vars.IMAGE_REPOSITORY }}
    steps:
      - uses: actions/checkout@v4
      - name: Check the tag and the settings
        run: |
          version=$(cargo pkgid --package agent | sed 's/.*[#@]//')
          test "$GITHUB_REF_NAME" = "v$version" || { echo "the tag is not v$version, the version in Cargo.toml"; exit 1; }
          test -n "$IMAGE_REPOSITORY" || { echo "set the variable IMAGE_REPOSITORY"; exit 1; }
      - name: Install tools
        run: |
          sudo apt-get update
          sudo apt-get install -y buildah skopeo qemu-user-static rpm gcc-aarch64-linux-gnu libc6-dev-arm64-cross
      - run: cargo xtask release "--repository=$IMAGE_REPOSITORY"
      - name: Push the images
        env:
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          version=${GITHUB_REF_NAME#v}
          printf %s "$REGISTRY_PASSWORD" | skopeo login --username "$REGISTRY_USER" --password-stdin "${IMAGE_REPOSITORY%%/*}"
          skopeo copy --all "oci-archive:target/release-files/concord_${version}_image.oci.tar" "docker://$IMAGE_REPOSITORY:$version-minimal"
          for architecture in amd64 arm64; do
            buildah bud "--platform=linux/$architecture" --manifest localhost/default --build-arg "MINIMAL_IMAGE=$IMAGE_REPOSITORY:$version-minimal" .
          done
          buildah manifest push --all localhost/default "docker://$IMAGE_REPOSITORY:$version"
      - name: Create a draft of the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." target/release-files/*
