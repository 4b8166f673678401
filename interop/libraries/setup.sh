#!/usr/bin/env bash
# Builds the libraries, their drivers and the broker in ../.work. It needs Go, Node.js with npm, and Python with venv.
set -euo pipefail
cd "$(dirname "$0")/../.."
. .ci/install.sh
work=$PWD/interop/.work/libraries

typescript_library "$work/js"
node_packages interop/libraries/drivers "$work/postgres"
for package in pg @types/pg; do link "$work/postgres/node_modules/$package" "$work/js/node_modules/$package"; done
typescript_programs "$work/js" interop/libraries/drivers/driver.mts

# The ORMs are below js, where they find the library. Prisma's generator does not use the schema engine, but
# downloads it unless the variable names a file.
node_packages interop/libraries/orms "$work/js/orms"
cp interop/libraries/orms/*.{mts,prisma} "$work/js/orms/"
(
  cd "$work/js/orms"
  CHECKPOINT_DISABLE=1 PRISMA_SCHEMA_ENGINE_BINARY=$(type -P false) node_modules/.bin/prisma generate --no-hints
  ../library/node_modules/.bin/tsc --strict --skipLibCheck --module nodenext --target es2022 --types node ./*.mts
)

node_packages interop/libraries/telemetry "$work/js/telemetry"
cp interop/libraries/telemetry/*.mts "$work/js/telemetry/"
(
  cd "$work/js/telemetry"
  ../library/node_modules/.bin/tsc --strict --skipLibCheck --module nodenext --target es2022 \
    --typeRoots ../library/node_modules/@types --types node ./*.mts
)

cat sdk/python/requirements-dev.txt interop/libraries/drivers/requirements.txt >"$work/requirements.txt"
python_packages "$work/requirements.txt" "$work/venv"
link "$PWD/sdk/python/src" "$work/python"
go build -C interop -o "$work/driver" ./libraries/drivers/go
if [ -z "${FANFOLD_BIN:-}" ]; then go build -o "$work/../bin/fanfold" ./cmd/fanfold; fi
