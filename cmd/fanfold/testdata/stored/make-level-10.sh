#!/usr/bin/env bash
# Writes a data directory with what began with feature level 10, its tiered storage, and a backup:
#
#   go build -o /tmp/fanfold ./cmd/fanfold
#   bash cmd/fanfold/testdata/stored/make-level-10.sh /tmp/fanfold level-10.tar.gz
#
# It needs the free port 19592.
set -euo pipefail

fanfold=$(realpath "$1") archive=$(realpath "$2") work=$(mktemp -d)
export FANFOLD_BROKERS=127.0.0.1:19592
cd "$work"
: >out
echo 'topics: [{name: declared}]' >declared.yaml
"$fanfold" serve --data-dir data --listen "$FANFOLD_BROKERS" --http-listen 127.0.0.1:0 --apply declared.yaml --set offsets.topic.num.partitions=2 \
  --set "remote.storage.url=file://$work/store" --set remote.log.manager.task.interval.ms=20 >out &
broker=$!
trap 'kill -9 $broker 2>/dev/null || true; rm -rf "$work"' EXIT
until grep -q 'Ctrl-C stops it' out; do sleep 0.1; done

"$fanfold" topic create orders --partitions 1 -c retention.ms=-1 -c remote.storage.enable=true -c local.retention.ms=1
for i in $(seq 70); do # enough for an index of indexes
  echo "customer-$i:order $i" | "$fanfold" produce orders -K : -q
  until [[ $("$fanfold" topic describe orders) == *"local from offset $i on"* ]]; do sleep 0.05; done
done
"$fanfold" topic alter orders -c local.retention.ms=-1
echo 'customer-71:local' | "$fanfold" produce orders -K : -q
"$fanfold" consume orders --group billing -n 30 -q >/dev/null
"$fanfold" topic delete declared --yes

"$fanfold" consume orders -q -e -f '%t %p %o %T %K %k %S %s %h\n' | sort >records.txt
"$fanfold" group reset-offsets billing --all-topics --export | sort >offsets-billing.csv
"$fanfold" topic describe orders -o json >topics.json
"$fanfold" backup create backups
kill -9 "$broker"
wait "$broker" || true

tar -czf "$archive" --owner=0 --group=0 data store backups declared.yaml records.txt offsets-*.csv topics.json
du -h "$archive"
