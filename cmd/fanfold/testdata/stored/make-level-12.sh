#!/usr/bin/env bash
# Writes a data directory with what began with feature level 12, and a backup:
#
#   go build -o /tmp/fanfold ./cmd/fanfold
#   bash cmd/fanfold/testdata/stored/make-level-12.sh /tmp/fanfold level-12.tar.gz
#
# It needs Go, and the free ports 19592 and 19593.
set -euo pipefail

fanfold=$(realpath "$1") archive=$(realpath "$2") here=$(realpath "$(dirname "$0")") work=$(mktemp -d)
source=127.0.0.1:19593
export FANFOLD_BROKERS=127.0.0.1:19592
cd "$work"
trap 'kill -9 $(jobs -p) 2>/dev/null || true; rm -rf "$work"' EXIT

small=(--http-listen 127.0.0.1:0 --set offsets.topic.num.partitions=2 --set transaction.state.log.num.partitions=2
  --set share.coordinator.state.topic.num.partitions=2 --set group.initial.rebalance.delay.ms=0)
"$fanfold" serve --data-dir source --listen "$source" "${small[@]}" \
  --set log.retention.check.interval.ms=100 --set log.cleaner.backoff.ms=100 >source.out &
"$fanfold" serve --data-dir data --listen "$FANFOLD_BROKERS" "${small[@]}" >out &
broker=$!

there() { "$fanfold" "$@" --brokers "$source"; }
# await TEXT COMMAND... repeats the command until its output has the text.
await() { until [[ $("${@:2}" 2>&1) == *"$1"* ]]; do sleep 0.1; done; }
await 'Ctrl-C stops it' cat source.out
await 'Ctrl-C stops it' cat out

there topic create orders payments expiring --partitions 1 -c retention.ms=-1
seq -f 'customer:order %g' 50 | there produce orders -K : -q
there consume orders --group billing -n 30 -q >/dev/null

# Markers of no producer, of which one covers aborted records.
(cd "$here" && FANFOLD_BROKERS=$source go run ./transactions)
echo plain | there produce payments -q
there consume payments --group audit -n 1 -q >/dev/null
there consume payments --group shipping -n 1 -q >/dev/null

# Compaction removes offset 1, so the copy has a gap there.
there topic create prices --partitions 1 -c cleanup.policy=compact -c segment.ms=100 -c min.cleanable.dirty.ratio=0
for price in tea:1 rice:2 rice:3 salt:4; do
  echo "$price" | there produce prices -K : -q
  sleep 0.2
done
await '0 2 3 ' there consume prices -q -e -f '%o '

there queue create mail --partitions 1 --max-deliveries 7 --no-dead-letters
seq -f 'job %g' 5 | there produce mail -q
there queue work mail --exec cat -n 2 >/dev/null
seq -f 'copied %g' 3 | there produce expiring -q

"$fanfold" mirror run --from "$source" &
mirror=$!
await 'copied 3' "$fanfold" consume expiring -q -e
kill "$mirror"
wait "$mirror"

# The source deletes offsets 3 to 6 while no mirror runs.
seq -f 'lost %g' 4 | there produce expiring -q
there topic alter expiring -c retention.ms=1
await '"start_offset": 7' there topic describe expiring -o json
there topic alter expiring -c retention.ms=-1
echo kept | there produce expiring -q

"$fanfold" mirror run --from "$source" &
mirror=$!
await '"start_offset": 7' "$fanfold" topic describe expiring -o json
await kept "$fanfold" consume expiring -q -e
await '"state": "ready"' "$fanfold" mirror status payments -o json
await '"state": "queue"' "$fanfold" mirror status mail -o json
"$fanfold" consume payments --group shipping -n 1 -q >/dev/null
await '"state": "moved"' "$fanfold" mirror status payments -o json
"$fanfold" mirror promote orders --quiet-for 1s
echo 'customer:after the promotion' | "$fanfold" produce orders -K : -q
kill "$mirror"
wait "$mirror"

format='%t %p %o %T %K %k %S %s %h\n'
there consume expiring mail payments prices -q -e -f "$format" | sort >mirrored.txt
"$fanfold" consume orders -q -e -f "$format" | sort >records.txt
for group in billing audit shipping; do
  "$fanfold" group reset-offsets "$group" --all-topics --export | sort >"offsets-$group.csv"
done
"$fanfold" topic describe orders -o json >topics.json
there topic describe expiring mail payments prices -o json >mirrored.json
"$fanfold" backup create backups
kill -9 "$broker"
wait "$broker" || true

tar -czf "$archive" --owner=0 --group=0 data backups records.txt mirrored.txt offsets-*.csv topics.json mirrored.json
du -h "$archive"
