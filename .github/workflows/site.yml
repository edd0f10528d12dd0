# Publishes the manual of main on GitHub Pages. In the repository's settings, the source of Pages must be "GitHub Actions".
name: site
"on":
  push:
    branches: [main]
  workflow_dispatch:

permissions:
  contents: read

# One run at a time, so that an older site never replaces a newer one.
concurrency: site

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with: {python-version-file: .python-version}
      # For mdBook.
      - uses: mamba-org/setup-micromamba@v2
        with: {init-shell: none}
      - run: ./scripts/site "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      - uses: actions/upload-pages-artifact@v4
        with: {path: target/site}

  publish:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.pages.outputs.page_url }}
    steps:
      - id: pages
        uses: actions/deploy-pages@v4
