#!/usr/bin/env bash
# Runs the linter, the type checker and the unit tests of a library in sdk: libraries.sh typescript|python.
# libraries.sh django installs Django 6 for interop/libraries, and checks the types of fanfold.django with it.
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
django)
  venv=$PWD/interop/.work/libraries/django
  from_conda python3.12 python=3.12
  PATH=$cache/python3.12/bin:$PATH
  python_packages sdk/python/requirements-django.txt "$venv"
  cd sdk/python
  "$venv/bin/mypy" --config-file= --strict --cache-dir "$tmp/mypy" src
  ;;
*)
  echo 'usage: bash .ci/libraries.sh typescript|python|django' >&2
  exit 2
  ;;
esac
