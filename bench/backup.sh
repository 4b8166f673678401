#!/usr/bin/env bash
# Measures backup and restore beside cp with a sync, on one node under Linux:
#
#   bash bench/backup.sh ./fanfold 10      # GiB of records; needs three times that in TMPDIR, and port 19692
set -euo pipefail

fanfold=$(realpath "$1") gib=${2:-1} work=$(mktemp -d)
export FANFOLD_BROKERS=127.0.0.1:19692
cd "$work"
"$fanfold" serve --data-dir data --listen "$FANFOLD_BROKERS" --http-listen 127.0.0.1:0 >log 2>&1 &
broker=$!
trap 'kill $broker; wait; rm -rf "$work"' EXIT
until "$fanfold" cluster status >/dev/null 2>&1; do
  kill -0 "$broker"
  sleep 0.2
done
"$fanfold" bench consume --fill "${gib}GiB" --keep >/dev/null
sync
"$fanfold" backup keygen key >public

timed() { /usr/bin/time -f "$1 %e s, peak memory %M KiB" "${@:2}"; }
peak() { awk '/^VmHWM/ { print $2 }' "/proc/$broker/status"; }

for _ in 1 2 3; do
  timed 'cp and sync' sh -c 'cp -r data/topics copy && sync -f copy'
  rm -r copy
  echo 5 >"/proc/$broker/clear_refs" # the peak begins anew
  before=$(peak)
  timed 'backup     ' "$fanfold" backup create backups
  echo "the broker's memory grew by $(($(peak) - before)) KiB"
  timed 'restore    ' "$fanfold" backup restore backups --data-dir restored >/dev/null
  rm -r backups restored
  timed 'encrypted  ' "$fanfold" backup create backups --encrypt-to public
  rm -r backups
done
