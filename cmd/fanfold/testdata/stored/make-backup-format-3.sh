#!/usr/bin/env bash
# Writes an encrypted backup of format 3, with a key that is only for it, and a data directory that knows its store's mark:
#
#   go build -o /tmp/fanfold ./cmd/fanfold
#   bash cmd/fanfold/testdata/stored/make-backup-format-3.sh /tmp/fanfold backup-format-3.tar.gz
#
# It needs the free port 19592.
set -euo pipefail

fanfold=$(realpath "$1") archive=$(realpath "$2") work=$(mktemp -d)
export FANFOLD_BROKERS=127.0.0.1:19592
cd "$work"
: >out
"$fanfold" serve --data-dir data --listen "$FANFOLD_BROKERS" --http-listen 127.0.0.1:0 \
  --set "remote.storage.url=file://$work/store" --set remote.log.manager.task.interval.ms=20 >out &
broker=$!
trap 'kill -9 $broker 2>/dev/null || true; rm -rf "$work"' EXIT
until grep -q 'Ctrl-C stops it' out; do sleep 0.1; done

"$fanfold" topic create orders --partitions 1 -c retention.ms=-1 -c remote.storage.enable=true -c local.retention.ms=1
for i in 1 2 3; do
  echo "tiered $i" | "$fanfold" produce orders -q
  until [[ $("$fanfold" topic describe orders) == *"local from offset $i on"* ]]; do sleep 0.05; done
done
"$fanfold" topic alter orders -c local.retention.ms=-1
echo local | "$fanfold" produce orders -q
grep -rl 'tiered 2' store | xargs rm
"$fanfold" backup keygen sample.key >public
"$fanfold" backup create backups --encrypt-to public || true # it is incomplete
kill -9 "$broker"
wait "$broker" || true

tar -czf "$archive" --owner=0 --group=0 data backups sample.key
du -h "$archive"
