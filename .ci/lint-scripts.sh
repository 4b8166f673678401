#!/usr/bin/env bash
# Checks the files of one language: lint-scripts.sh shell|python|javascript. All files get the
# linter, except those in unlinted.txt and in third_party folders. All but tests get the type checker.
# javascript includes TypeScript. The folder sdk has its own rules: see libraries.sh.
set -euo pipefail
cd "$(dirname "$0")/.."
. .ci/install.sh
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
status=0

# find_files PATTERN sets `files` to the files whose paths match, and `typed` to those that are not tests.
find_files() {
  local file
  files=() typed=()
  while read -r file; do
    files+=("$file")
    case /$file in
    */test_*.py | *_test.* | *.test.*) ;;
    *) typed+=("$file") ;;
    esac
  done < <(find . \( -name '.?*' ! -name .ci ! -name .github -o -name node_modules -o -name third_party -o -path ./dist -o -path './examples/*/dist' -o -path ./sdk \) -prune -o -type f -print |
    cut -c 3- | grep -E "$1" | grep -vxFf .ci/unlinted.txt | sort)
  echo "${#files[@]} files match $1"
  [ ${#files[@]} -gt 0 ]
}

# each_folder FUNCTION calls it with each folder of `typed`, and with the names of those files in it.
each_folder() {
  local dir file names
  for dir in $(dirname "${typed[@]}" | sort -u); do
    names=()
    for file in "${typed[@]}"; do
      if [ "$(dirname "$file")" = "$dir" ]; then names+=("${file##*/}"); fi
    done
    echo "types in $dir"
    "$1" "$dir" "${names[@]}"
  done
}

python_types() {
  (cd "$1" && "$tmp/python/bin/mypy" --cache-dir "$tmp/mypy/$1" --no-error-summary --follow-imports silent \
    --ignore-missing-imports --disallow-untyped-defs "${@:2}") || status=1
}

# javascript_types checks a copy of the folder, beside the packages that it imports.
javascript_types() {
  local copy=$tmp/copy/$1
  mkdir -p "$copy"
  cp -R "$1/." "$copy"
  # An example needs only the library, which it names by a path.
  if [[ -f $1/package.json && $1 != examples/* ]]; then node_packages "$1" "$copy"; fi
  (cd "$copy" && "$tmp/node_modules/.bin/tsc" --noEmit --allowJs --checkJs --strict --skipLibCheck \
    --module nodenext --target es2022 --typeRoots "$tmp/node_modules/@types" --types node "${@:2}") || status=1
}

case ${1:-} in
shell)
  find_files '\.(sh|bash)$|^\.ci/run$'
  if ! command -v shellcheck >/dev/null && ! from_debian shellcheck; then
    echo "shellcheck is missing: install it with your system's package manager" >&2
    exit 1
  fi
  shellcheck --external-sources --format gcc "${files[@]}"
  ;;
python)
  find_files '\.py$'
  python_packages .ci/requirements.txt "$tmp/python"
  "$tmp/python/bin/ruff" check --quiet --no-cache --output-format concise "${files[@]}" || status=1
  export MYPYPATH=$PWD/sdk/python/src
  each_folder python_types
  ;;
javascript)
  find_files '\.[cm]?[jt]s$'
  node_packages .ci "$tmp"
  "$tmp/node_modules/.bin/oxlint" --deny-warnings --no-ignore --format unix "${files[@]}" || status=1
  typescript_library "$tmp/copy"
  each_folder javascript_types
  ;;
*)
  echo 'usage: bash .ci/lint-scripts.sh shell|python|javascript' >&2
  exit 2
  ;;
esac
[ "$status" -eq 0 ]
