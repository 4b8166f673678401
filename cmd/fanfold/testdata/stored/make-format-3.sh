#!/usr/bin/env bash
# Writes a sample whose write-ahead log is missing: make-format-3.sh FANFOLD ARCHIVE, both as absolute paths.
set -euo pipefail
fanfold=$1 archive=$2
cd "$(mktemp -d)"
export FANFOLD_BROKERS=127.0.0.1:19092
"$fanfold" serve --listen "$FANFOLD_BROKERS" --http-listen 127.0.0.1:0 --data-dir data --set offsets.topic.num.partitions=1 >/dev/null &
broker=$!
trap 'kill -9 "$broker" 2>/dev/null || true' EXIT
until "$fanfold" topic list >/dev/null 2>&1; do kill -0 "$broker"; done
"$fanfold" topic create orders -c retention.ms=-1
for i in $(seq 10); do seq -f "order $i.%g" 5 | "$fanfold" produce orders; done
"$fanfold" consume orders --group billing -n 30 -q >/dev/null
"$fanfold" consume orders -q -e -f '%t %p %o %T %K %k %S %s %h\n' | sort >records.txt
"$fanfold" group reset-offsets billing --all-topics --export | sort >offsets-billing.csv
"$fanfold" topic describe orders -o json >topics.json
kill -9 "$broker"
wait "$broker" || true
rm -f data/wal-* data/reserve
"$fanfold" log verify data || true
grep '"format": 3' data/fanfold.json
tar -czf "$archive" --owner=0 --group=0 data records.txt offsets-billing.csv topics.json
