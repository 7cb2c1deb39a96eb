# Uploads the libraries of a published release to their registries: the very files that release.yaml
# has attached. CONTRIBUTING.md lists the setup. The trusted publishers at npm and PyPI name this
# file and its environment.
name: Publish

on:
  release:
    types: [published]

permissions:
  contents: read

env:
  TAG: ${{ github.event.release.tag_name }}

jobs:
  download:
    if: startsWith(github.event.release.tag_name, 'v')
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          gh release download "$TAG" --pattern SHA256SUMS --pattern 'switchboard-*.tgz' \
            --pattern 'switchboard_service-*' --pattern 'switchboard-java-*'
          sha256sum --check --ignore-missing SHA256SUMS
      - uses: actions/upload-artifact@v6
        with:
          name: libraries
          path: switchboard*
          if-no-files-found: error

  npm:
    needs: download
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: publish
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      # Trusted publishing needs npm 11.5.1, which comes with this Node.
      - uses: actions/setup-node@v6
        with:
          node-version: 24
      - uses: actions/download-artifact@v7
        with:
          name: libraries
          path: target/libraries
      - run: deploy/package/publish npm target/libraries/switchboard-{client,service}-"${TAG#v}".tgz

  pypi:
    needs: download
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: publish
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: libraries
      - run: mkdir dist && mv switchboard_service-* dist/
      - uses: pypa/gh-action-pypi-publish@release/v1

  maven:
    needs: download
    runs-on: ubuntu-24.04
    timeout-minutes: 40
    environment: publish
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          name: libraries
          path: target/libraries
      - run: deploy/package/publish maven "target/libraries/switchboard-java-${TAG#v}.tar.gz"
        env:
          MAVEN_PORTAL: ${{ vars.MAVEN_PORTAL }}
          MAVEN_USER: ${{ secrets.MAVEN_USER }}
          MAVEN_PASSWORD: ${{ secrets.MAVEN_PASSWORD }}
          MAVEN_SIGNING_KEY: ${{ secrets.MAVEN_SIGNING_KEY }}
          MAVEN_SIGNING_PASSPHRASE: ${{ secrets.MAVEN_SIGNING_PASSPHRASE }}

  # The maintainer pushes this tag. GitHub refuses a tag from a workflow's token once the workflow
  # files of the tagged commit differ from those of the branches.
  go:
    needs: download
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: The release has the tag of deploy/package/publish go
        run: git tag --points-at HEAD | grep -xF "clients/go/$TAG"
