#!/usr/bin/env bash
# Other languages' clients against a broker: run.sh [--quick|--long] [--kafka] [--json]
# [-- arguments of go test]. --quick (the default) sends part of Go's source tree. --long, or
# FANFOLD_TIER=long, sends all of it and runs more clients. --kafka tests Apache Kafka instead of
# Fanfold. --json prints the results as `go test -json` does.
set -euo pipefail
cd "$(dirname "$0")"
export FANFOLD_TIER=${FANFOLD_TIER:-quick} INTEROP_BROKER=${INTEROP_BROKER:-fanfold}
flags=(-count=1 -timeout 55m)
while [ $# -gt 0 ]; do
  case $1 in
  --quick) FANFOLD_TIER=quick ;;
  --long | --full) FANFOLD_TIER=long ;; # --full is its former name
  --kafka) INTEROP_BROKER=kafka ;;
  --json) flags+=(-json) ;;
  --) shift && break ;;
  *) echo "usage: run.sh [--quick|--long] [--kafka] [--json] [-- arguments of go test]" >&2 && exit 2 ;;
  esac
  shift
done
if [ "$INTEROP_BROKER" = kafka ]; then bash setup.sh --kafka; else bash setup.sh; fi
status=0
# Package libraries has a step of its own.
others=$(go list ./... | grep -vE '/interop(/groupdiff|/libraries(/.*)?)?$')
# shellcheck disable=SC2086 # one word for each package
go test "${flags[@]}" $others || status=1
go test "${flags[@]}" ./groupdiff || status=1 # it builds Fanfold by itself
# One package by itself prints as it goes.
go test -v "${flags[@]}" "$@" . || status=1
exit "$status"
