name: Release

# Pushing a tag such as v0.13.0 stages that release on npm. Nothing becomes public until the owner
# has approved the release there. docs/internals/releasing.md describes the steps.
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
    timeout-minutes: 75
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: .ci/release "$GITHUB_REF_NAME"
      - uses: docker/setup-qemu-action@v4
        with:
          platforms: arm64
      - name: Build the container images, and try them
        run: |
          cp ./*.tgz deploy/container/
          for arch in amd64 arm64; do
            docker build --pull --platform "linux/$arch" --tag "quorate:$arch" deploy/container
            run=(docker run --rm --platform "linux/$arch")
            "${run[@]}" "quorate:$arch" --version | grep -F "${GITHUB_REF_NAME#v}"
            # The storage's addon is the only part of the package that depends on the architecture.
            "${run[@]}" --entrypoint node "quorate:$arch" --eval \
              "require('module').createRequire(fs.realpathSync('/usr/local/bin/quorate'))('level')"
          done
          docker save --output image.tar quorate:amd64 quorate:arm64
      - run: SITE_BASE="${SITE_BASE:-/${GITHUB_REPOSITORY#*/}/}" make site
        env:
          SITE_BASE: ${{ vars.SITE_BASE }}
      - uses: actions/upload-pages-artifact@v5
        with:
          path: .out/site
          # The default of one day could end before the owner has approved the release.
          retention-days: 30
      - uses: actions/upload-artifact@v7
        with:
          name: release
          path: |
            *.tgz
            image.tar
          if-no-files-found: error

  npm:
    needs: pack
    runs-on: ubuntu-latest
    timeout-minutes: 10
    environment: release
    permissions:
      id-token: write # logs in to npm as a trusted publisher, and signs the provenance
    steps:
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: actions/download-artifact@v8
        with:
          name: release
      - run: npm install --global 'npm@^11.15.0' # the first release that has `npm stage`
      - name: Stage the file that was tried
        run: |
          # npm trusts a workflow only for a package that exists, so the first release needs a token.
          if [[ -n $NPM_TOKEN ]]; then
            registry=$(npm config get registry)
            npm config set "${registry#*:}:_authToken" "$NPM_TOKEN"
          fi

          # The tag next keeps a release from ordinary installs, until the owner promotes it. The
          # first release must not wait, because latest would be npm's placeholder, 0.0.0-stage.
          name=$(tar -xzOf ./*.tgz package/package.json | jq -r .name)
          latest=$(npm view "$name" version --json || true)
          if [[ $latest =~ E404|0\.0\.0-stage ]]; then tag=latest; else tag=next; fi

          npm stage publish ./*.tgz --provenance --access public --tag "$tag"
        env:
          NPM_TOKEN: ${{ secrets.NPM_TOKEN }}

  # If the owner has not approved the release within six hours, this job fails. Run the failed jobs
  # again after the approval.
  approval:
    needs: npm
    runs-on: ubuntu-latest
    timeout-minutes: 355
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release
      - name: Wait until npm serves the file that was tried
        run: |
          release=$(tar -xzOf ./*.tgz package/package.json | jq -r '.name + "@" + .version')
          until served=$(npm view "$release" dist.integrity --prefer-online --silent) && [[ -n $served ]]; do
            sleep 30
          done
          tried="sha512-$(openssl dgst -sha512 -binary ./*.tgz | base64 --wrap 0)"
          [[ $served == "$tried" ]] || { echo "error: npm serves another file as $release" >&2; exit 1; }

  image:
    needs: approval
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      packages: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release
      - run: |
          image="ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}"
          docker load --input image.tar
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          for arch in amd64 arm64; do
            docker tag "quorate:$arch" "$image-$arch"
            docker push "$image-$arch"
          done
          docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
        env:
          TOKEN: ${{ secrets.GITHUB_TOKEN }}

  site:
    needs: approval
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
        uses: actions/deploy-pages@v5
