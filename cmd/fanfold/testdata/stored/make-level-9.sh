#!/usr/bin/env bash
# Writes a data directory with what began with feature level 9, and a backup of it:
#
#   go build -o /tmp/fanfold ./cmd/fanfold
#   bash cmd/fanfold/testdata/stored/make-level-9.sh /tmp/fanfold level-9.tar.gz
#
# It needs the free ports 19592, 19594 and 19572.
set -euo pipefail

fanfold=$(realpath "$1") archive=$(realpath "$2") work=$(mktemp -d)
export FANFOLD_BROKERS=127.0.0.1:19592
cd "$work"
: >out
"$fanfold" serve --data-dir data --listen "$FANFOLD_BROKERS" --http-listen 127.0.0.1:19594 --amqp=127.0.0.1:19572 --set offsets.topic.num.partitions=2 \
  --set share.coordinator.state.topic.num.partitions=2 --set push.allowed.hosts=127.0.0.1 >out &
broker=$!
trap 'kill -9 $broker 2>/dev/null || true; rm -rf "$work"' EXIT
until grep -q 'Ctrl-C stops it' out; do sleep 0.1; done

"$fanfold" topic create orders --partitions 2 -c retention.ms=-1
for i in $(seq 30); do echo "customer-$i:order $i"; done | "$fanfold" produce orders -K : -q
"$fanfold" backup create backups # the second one builds on it
for i in $(seq 31 60); do echo "customer-$i:order $i"; done | "$fanfold" produce orders -K : -q
"$fanfold" consume orders --group billing -n 30 -q >/dev/null

"$fanfold" topic create ticks -c retention.ms=-1
"$fanfold" schedule create poll --topic ticks --every 1s --value go
"$fanfold" consume ticks -n 2 -q
"$fanfold" schedule pause poll
"$fanfold" queue create hooks --push http://127.0.0.1:19599/hooks --max-deliveries 2000 >/dev/null

api() { curl --fail-with-body -sS -u guest:guest -X "$1" -H 'Content-Type: application/json' "127.0.0.1:19594/api/$2" -d "$3"; }
api PUT policies/%2F/short '{"pattern":"^short","definition":{"max-length":7}}'
api PUT queues/%2F/events '{"durable":true,"arguments":{"x-queue-type":"stream"}}'
api PUT exchanges/%2F/spread '{"type":"x-consistent-hash","durable":true}'
api PUT exchanges/%2F/later '{"type":"x-delayed-message","durable":true,"arguments":{"x-delayed-type":"fanout"}}'
api POST bindings/%2F/e/later/e/spread '{}'
api POST bindings/%2F/e/spread/q/events '{"routing_key":"1"}'

"$fanfold" consume orders ticks -q -e -f '%t %p %o %T %K %k %S %s %h\n' | sort >records.txt
"$fanfold" group reset-offsets billing --all-topics --export | sort >offsets-billing.csv
"$fanfold" topic describe orders ticks -o json >topics.json
"$fanfold" schedule describe poll -o json >schedule.json
api POST exchanges/%2F/later/publish '{"routing_key":"k","payload":"was delayed","payload_encoding":"string","properties":{"headers":{"x-delay":30000}}}'
"$fanfold" backup create backups
kill -9 "$broker"
wait "$broker" || true

tar -czf "$archive" --owner=0 --group=0 data backups records.txt offsets-*.csv ./*.json
du -h "$archive"
