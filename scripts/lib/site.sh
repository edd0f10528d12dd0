# Sourced by scripts/site and the gate.
# shellcheck shell=bash

# site/site.js and site/site.css depend on mdBook's own scripts and markup. With a new version, try the themes in a browser.
mdbook_version=0.5.2

# Puts mdBook on the PATH. If conda-forge does not serve, a copy of the user's does.
want_mdbook() {
  if from_conda_forge mdbook "$mdbook_version" "which builds the site"; then
    export PATH="${XDG_CACHE_HOME:-$HOME/.cache}/rollcall/mdbook/bin:$PATH"
  fi
  command -v mdbook >/dev/null
}

# The gate's step, which builds the site, and tries its search in a browser.
check_site() {
  local chromium
  if ! command -v mdbook >/dev/null || ! command -v python3 >/dev/null; then
    skip_step "the site" "mdBook or Python is not installed"
    return
  fi
  scripts/site
  if chromium=$(command -v chromium || command -v chromium-browser || command -v google-chrome) && has_python_tools console; then
    "${XDG_CACHE_HOME:-$HOME/.cache}/rollcall/console/bin/python" -B tests/site/search.py "$chromium"
  else
    skip_step "the search of the site" "Chromium or Playwright is not installed"
  fi
}
