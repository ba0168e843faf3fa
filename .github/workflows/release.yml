# A pushed tag runs all checks, and then publishes the package and the manual.
# docs/internals/releasing.md says what the repository's owner must set once.
name: Release

on:
  push:
    # npm refuses a prerelease that has no tag of its own there.
    tags: ["v*", "!v*-*"]

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - &checkout
        uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: The tag is the version of the package
        run: test "$GITHUB_REF_NAME" = "v$(npm pkg get version | tr -d '"')"
      - name: The changelog has the date of this version
        run: grep -E "^## ${GITHUB_REF_NAME#v} \([0-9-]{10}\)$" CHANGELOG.md

  checks:
    needs: version
    uses: ./.github/workflows/ci.yml

  package:
    needs: checks
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: read
      id-token: write
    steps:
      - *checkout
      - &node
        uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: npm run build
      - name: Name the repository, which npm compares with the provenance
        run: npm pkg set repository.type=git "repository.url=git+$GITHUB_SERVER_URL/$GITHUB_REPOSITORY.git"
      - run: npm publish --provenance --access public

  site:
    needs: package
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: read
      pages: read
    steps:
      - *checkout
      - *node
      - id: pages
        uses: actions/configure-pages@v6
      - run: npm run site
        env:
          SITE_BASE: ${{ steps.pages.outputs.base_path }}/
          SITE_SOURCE_URL: ${{ github.server_url }}/${{ github.repository }}/blob/${{ github.ref_name }}
      - uses: actions/upload-pages-artifact@v5
        with:
          path: .kommander/site

  # A job of its own, so that the generator's packages never run with the right to publish.
  pages:
    needs: site
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    environment: github-pages
    permissions:
      pages: write
      id-token: write
    steps:
      - uses: actions/deploy-pages@v5
