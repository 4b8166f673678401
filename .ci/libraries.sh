#!/usr/bin/env bash
# Runs the linter, the type checker and the unit tests of a library in sdk: libraries.sh typescript|python.
# Python's tests run on the oldest and the newest supported version.
# libraries.sh django installs Django 6 for interop/libraries, and checks the types of fanfold.django with it.
set -euo pipefail
cd "$(dirname "$0")/.."
. .ci/install.sh
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT

oldest_python=$(sed -n 's/^requires-python = ">=\(.*\)"$/\1/p' sdk/python/pyproject.toml)
newest_python=3.14

# python_environment VERSION REQUIREMENTS DIR makes DIR a virtual environment of that version of Python.
python_environment() {
  from_conda "python$1" "python=$1"
  PATH=$cache/python$1/bin:$PATH python_packages "$2" "$3"
}

# python_tests VERSION... runs the unit tests on these versions side by side, because the tests mostly wait.
python_tests() {
  local version pids=() status=0
  for version in "$@"; do
    PYTHONPATH=src "$tmp/$version/bin/python" -B -m unittest discover -s tests >"$tmp/$version.out" 2>&1 &
    pids+=($!)
  done
  for pid in "${pids[@]}"; do wait "$pid" || status=1; done
  for version in "$@"; do
    echo "Python $version"
    cat "$tmp/$version.out"
  done
  return "$status"
}

case ${1:-} in
typescript)
  typescript_library "$tmp"
  cd "$tmp/library"
  npm run --silent lint
  npm test --silent
  ;;
python)
  for version in "$oldest_python" "$newest_python"; do
    python_environment "$version" sdk/python/requirements-dev.txt "$tmp/$version"
  done
  PATH=$tmp/$oldest_python/bin:$PATH
  cd sdk/python
  ruff check --no-cache .
  ruff format --no-cache --check .
  mypy --cache-dir "$tmp/mypy"
  python_tests "$oldest_python" "$newest_python"
  ;;
django)
  venv=$PWD/interop/.work/libraries/django
  python_environment "$newest_python" sdk/python/requirements-django.txt "$venv"
  cd sdk/python
  # Django 6 needs Python 3.12 or later.
  "$venv/bin/mypy" --config-file= --strict --python-version 3.12 --cache-dir "$tmp/mypy" src
  ;;
*)
  echo 'usage: bash .ci/libraries.sh typescript|python|django' >&2
  exit 2
  ;;
esac
