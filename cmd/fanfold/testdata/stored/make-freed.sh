#!/usr/bin/env bash
# Writes a sample with freed offsets: make-freed.sh FANFOLD ARCHIVE, both as absolute paths.
set -euo pipefail
fanfold=$1 archive=$2
cd "$(mktemp -d)"
export FANFOLD_BROKERS=127.0.0.1:19092
"$fanfold" serve --listen "$FANFOLD_BROKERS" --http-listen 127.0.0.1:0 --data-dir data \
  --set offsets.topic.num.partitions=1 --set log.cleaner.backoff.ms=100 --set log.segment.delete.delay.ms=0 >/dev/null &
broker=$!
trap 'kill -9 "$broker" 2>/dev/null || true' EXIT
until "$fanfold" topic list >/dev/null 2>&1; do kill -0 "$broker"; done
"$fanfold" topic create orders -c retention.ms=-1
seq -f "order %g" 50 | "$fanfold" produce orders
"$fanfold" consume orders --group billing -n 30 -q >/dev/null
"$fanfold" topic create gaps -p 1 -c retention.ms=-1 -c segment.ms=1 -c fanfold.delete.finished=true
"$fanfold" queue create gaps --no-dead-letters
for i in $(seq 0 6); do echo "job $i" | "$fanfold" produce gaps; done
finish() { # a job, and wait until it is deleted
  "$fanfold" queue purge gaps --partition 0 --offset "$1" --yes
  while [[ $("$fanfold" consume gaps -q -e) == *"job $1"* ]]; do sleep 0.2; done
}
finish 1
finish 2
"$fanfold" config alter -c log.cleaner.backoff.ms=3600000 # the next segment is freed, and not emptied
sleep 2
finish 4
"$fanfold" consume orders gaps -q -e -f '%t %p %o %T %K %k %S %s %h\n' | sort >records.txt
"$fanfold" group reset-offsets billing --all-topics --export | sort >offsets-billing.csv
"$fanfold" topic describe orders gaps -o json >topics.json
kill -9 "$broker"
wait "$broker" || true
rm -f data/reserve
tar -czf "$archive" --owner=0 --group=0 data records.txt offsets-billing.csv topics.json
