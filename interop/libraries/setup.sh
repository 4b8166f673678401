#!/usr/bin/env bash
# Builds the libraries, their drivers and the broker in ../.work. It needs Go, Node.js with npm, and Python with venv.
set -euo pipefail
cd "$(dirname "$0")/../.."
. .ci/install.sh
work=$PWD/interop/.work/libraries

typescript_library "$work/js"
typescript_programs "$work/js" interop/libraries/drivers/driver.mts
python_packages sdk/python/requirements-dev.txt "$work/venv"
link "$PWD/sdk/python/src" "$work/python"
go build -C interop -o "$work/driver" ./libraries/drivers/go
if [ -z "${FANFOLD_BIN:-}" ]; then go build -o "$work/../bin/fanfold" ./cmd/fanfold; fi
