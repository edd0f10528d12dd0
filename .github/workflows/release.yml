# Builds the packages of each tag, such as v0.7.0, and publishes them as a release. docs/internals/building.md says how to set the
# repository up so that they also reach PyPI, npm and a container registry.
name: release
"on":
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  gate:
    uses: ./.github/workflows/gate.yml

  advisories:
    uses: ./.github/workflows/advisories.yml

  macos:
    uses: ./.github/workflows/macos.yml

  packages:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - name: Compare the tag with the version
        run: grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: actions/setup-python@v6
        with: {python-version-file: .python-version}
      - run: rustup toolchain install 1.100.1 --profile default && rustup default 1.100.1
      # For the tools of the TypeScript SDK.
      - uses: mamba-org/setup-micromamba@v2
        with: {init-shell: none}
      # No cache: the run of a tag cannot restore what the run of another tag has saved.
      - run: ./scripts/package
        env:
          ROLLCALL_MAINTAINER: "${{ github.repository_owner }} <${{ github.repository_owner }}@users.noreply.github.com>"
      # The script leaves that SDK out if it cannot get its tools.
      - run: ls dist/rollcall-client-*.tgz
      - run: ./scripts/package --check
      - uses: actions/upload-artifact@v4
        with: {name: packages, path: dist}

  # Building an image runs programs of its processor, and so does the trial of the packages.
  image-aarch64:
    needs: packages
    runs-on: ubuntu-24.04-arm
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v5
        with: {name: packages, path: dist}
      - uses: actions/setup-python@v6
        with: {python-version-file: .python-version}
      - uses: astral-sh/setup-uv@v7
      - working-directory: dist
        run: ../scripts/release/try-packages rollcall-aarch64-linux.tar.gz rollcall_registry-*_aarch64.whl rollcall_client-*.whl
      - run: |
          version=${GITHUB_REF_NAME#v}
          program="rollcall-$version-aarch64-linux/rollcall"
          tar -xzf dist/rollcall-aarch64-linux.tar.gz "$program"
          ROLLCALL_BIN=$program ./scripts/image
          docker tag rollcall:latest "rollcall:$version"
          docker save rollcall:latest "rollcall:$version" | gzip -n >rollcall-aarch64-image.tar.gz
      - uses: actions/upload-artifact@v4
        with: {name: image-aarch64, path: rollcall-aarch64-image.tar.gz}

  publish:
    needs: [gate, advisories, macos, packages, image-aarch64]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v5
        with: {pattern: "{packages,macos,image-aarch64}", path: dist, merge-multiple: true}
      # The repository's variable REGISTRY is HOST/PATH. Without it, the release has the images only as files.
      - name: Push the image and the chart
        if: vars.REGISTRY != ''
        run: |
          : "${REGISTRY_USER:?set this variable of the repository}" "${REGISTRY_PASSWORD:?set this secret of the repository}"
          docker login "${REGISTRY%%/*}" --username "$REGISTRY_USER" --password-stdin <<<"$REGISTRY_PASSWORD"
          helm registry login "${REGISTRY%%/*}" --username "$REGISTRY_USER" --password-stdin <<<"$REGISTRY_PASSWORD"
          ./scripts/release/publish "$REGISTRY"
        env:
          REGISTRY: ${{ vars.REGISTRY }}
          REGISTRY_USER: ${{ vars.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
      - run: |
          cd dist
          rm SHA256SUMS
          sha256sum -- * >SHA256SUMS
          # A version such as 0.7.0-rc.1 must not become the latest release, which users install.
          prerelease=false
          if [[ "${GITHUB_REF_NAME%%+*}" == *-* ]]; then prerelease=true; fi
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --generate-notes \
            --prerelease="$prerelease" -- *
        env:
          GH_TOKEN: ${{ github.token }}

  # These two come last, because a version that was published there can never be replaced.
  pypi:
    needs: publish
    if: vars.PUBLISH_TO_PYPI == 'true'
    runs-on: ubuntu-24.04
    strategy:
      fail-fast: false
      matrix: {project: [rollcall-registry, rollcall-client]}
    # PyPI lets one environment create only one new project.
    environment: pypi-${{ matrix.project }}
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v5
        with: {pattern: "{packages,macos}", path: all, merge-multiple: true}
      - run: mkdir dist && mv all/"${PROJECT/-/_}"-* dist
        env:
          PROJECT: ${{ matrix.project }}
      - uses: pypa/gh-action-pypi-publish@release/v1
        # So a second run completes an upload that has failed halfway.
        with: {skip-existing: true}

  npm:
    needs: publish
    if: vars.PUBLISH_TO_NPM == 'true'
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/download-artifact@v5
        with: {name: packages, path: dist}
      - run: |
          : "${NPM_TOKEN:?set this secret of the repository}"
          registry=$(npm config get registry)
          npm config set "${registry#*:}:_authToken" "$NPM_TOKEN"
          tag=latest
          if [[ "${GITHUB_REF_NAME%%+*}" == *-* ]]; then tag=next; fi
          npm publish --tag "$tag" ./dist/rollcall-client-*.tgz
        env:
          NPM_TOKEN: ${{ secrets.NPM_TOKEN }}
