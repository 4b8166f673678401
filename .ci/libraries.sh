#!/usr/bin/env bash
# Runs the linter, the type checker and the unit tests of a library in sdk: libraries.sh typescript|python.
set -euo pipefail
cd "$(dirname "$0")/.."
. .ci/install.sh
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT

case ${1:-} in
typescript)
  typescript_library "$tmp"
  cd "$tmp/library"
  npm run --silent lint
  npm test --silent
  ;;
python)
  python_packages sdk/python/requirements-dev.txt "$tmp/venv"
  PATH=$tmp/venv/bin:$PATH
  cd sdk/python
  ruff check --no-cache .
  ruff format --no-cache --check .
  mypy --cache-dir "$tmp/mypy"
  PYTHONPATH=src python -B -m unittest discover -s tests
  ;;
*)
  echo 'usage: bash .ci/libraries.sh typescript|python' >&2
  exit 2
  ;;
esac
