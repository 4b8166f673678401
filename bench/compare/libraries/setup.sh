#!/usr/bin/env bash
# Installs a part of the libraries' workloads: setup.sh redis VERSION, or setup.sh typescript|python|python-tasks DIR.
set -euo pipefail
cd "$(dirname "$0")/../../.."
. .ci/install.sh
here=bench/compare/libraries

case $1 in
redis) from_conda "redis-$2" "redis-server=$2" ;;
typescript)
  node_packages "$here" "$2"
  typescript_library "$2/js"
  typescript_programs "$2/js" "$here"/*.mts
  ;;
python | python-tasks)
  python_packages "$here/requirements.txt" "$2/venv"
  cp -R "$here"/*.py sdk/python/src/fanfold "$2/"
  ;;
esac
