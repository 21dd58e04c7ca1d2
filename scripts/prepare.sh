# Sourced by the starters (verify, quickstart) and by npm-prepare.sh, from the repository root. Installs the npm packages, and puts the Node
# that the binary embeds first in PATH.

install_packages() {
  if ! command -v npm >/dev/null 2>&1; then
    echo "npm is missing: install Node.js 26 or later, and run this again" >&2
    exit 1
  fi
  echo "installing npm packages (npm ci) ..."
  npm_log=$(mktemp)
  # Nothing we use needs its install script, and npm 11 does not run them unless allowed.
  if ! npm ci --ignore-scripts --no-audit --no-fund >"$npm_log" 2>&1; then
    cat "$npm_log" >&2
    rm -f "$npm_log"
    echo "npm ci failed (see its output above)" >&2
    exit 1
  fi
  rm -f "$npm_log"
  touch node_modules/.package-lock.json
}

if [ ! -e node_modules/.package-lock.json ] || [ package-lock.json -nt node_modules/.package-lock.json ]; then install_packages; fi

# Only Linux x64 has a link to its Node in .bin (scripts/tidy/lock.ts).
node_bin=$(echo "$PWD"/node_modules/node-*64/bin)
PATH="$PWD/node_modules/.bin:$node_bin:$PATH"
export PATH
