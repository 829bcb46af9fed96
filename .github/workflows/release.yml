name: Release

# Pushing a tag such as v0.9.0 publishes that release. docs/internals/releasing.md describes the steps.
on:
  push:
    tags: ['v[0-9]+.[0-9]+.[0-9]+']

permissions:
  contents: read

concurrency:
  group: release

jobs:
  # Everything that can fail runs here, before anything is published, and without any credentials.
  pack:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 24
      - run: .ci/release "$GITHUB_REF_NAME"
      - name: Build the container image, and try it
        run: |
          cp quorate-*.tgz deploy/container/
          docker build --tag quorate deploy/container
          docker run --rm quorate --version | grep -F "${GITHUB_REF_NAME#v}"
          docker save --output image.tar quorate
      - run: SITE_BASE="${SITE_BASE:-/${GITHUB_REPOSITORY#*/}/}" make site
        env:
          SITE_BASE: ${{ vars.SITE_BASE }}
      - uses: actions/upload-pages-artifact@v3
        with:
          path: .out/site
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: |
            quorate-*.tgz
            image.tar
          if-no-files-found: error

  npm:
    needs: pack
    runs-on: ubuntu-latest
    timeout-minutes: 10
    environment: release
    permissions:
      id-token: write # signs the provenance
    steps:
      - uses: actions/setup-node@v4
        with:
          node-version: 24
      - uses: actions/download-artifact@v4
        with:
          name: release
      # This publishes the very file that was tried. The tag next keeps the release from those who
      # just install quorate, until the owner promotes it.
      - run: |
          registry=$(npm config get registry)
          npm config set "${registry#*:}:_authToken" "$NPM_TOKEN"
          npm publish ./quorate-*.tgz --provenance --access public --tag next
        env:
          NPM_TOKEN: ${{ secrets.NPM_TOKEN }}

  image:
    needs: npm
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      packages: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - run: |
          image="ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}"
          docker load --input image.tar
          docker tag quorate "$image"
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          docker push "$image"
        env:
          TOKEN: ${{ secrets.GITHUB_TOKEN }}

  site:
    needs: npm
    runs-on: ubuntu-latest
    timeout-minutes: 10
    environment:
      name: github-pages
      url: ${{ steps.deploy.outputs.page_url }}
    permissions:
      pages: write
      id-token: write
    steps:
      - id: deploy
        uses: actions/deploy-pages@v4
