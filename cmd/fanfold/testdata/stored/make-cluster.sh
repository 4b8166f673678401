#!/usr/bin/env bash
# As make.sh, for the data directories of three nodes that are a cluster:
#
#   bash cmd/fanfold/testdata/stored/make-cluster.sh /tmp/old-fanfold cluster-format-1.tar.gz
#
# With a third argument it also has the entries of queues and tombstones, both in the metadata's snapshot and in its
# log. With a fourth it has what add-release.sh makes, an encrypted backup, and the former directory of a replaced node.
# It needs free ports: 19592 to 19594, 19692 to 19694, and 19792 to 19794.
set -euo pipefail

fanfold=$(realpath "$1") archive=$(realpath "$2") here=$(cd "$(dirname "$0")" && pwd) work=$(mktemp -d)
export FANFOLD_BROKERS=127.0.0.1:19592
cd "$work"
pids=() topics=(orders customers) settings=()
if [ -n "${4:-}" ]; then
  topics+=(archive)
  settings=(--set "remote.storage.url=file://$work/store" --set remote.log.manager.task.interval.ms=20
    --set log.segment.delete.delay.ms=0 --set push.allowed.hosts=127.0.0.1:19594)
fi
trap 'kill -9 "${pids[@]}" 2>/dev/null || true; rm -rf "$work"' EXIT

start() { # ID
  mkdir -p "node-$1"
  "$fanfold" serve --node-id "$1" --data-dir "node-$1/data" --listen "127.0.0.1:19$((4 + $1))92" --http-listen "127.0.0.1:19$((4 + $1))94" \
    --peer-listen "127.0.0.1:19$((4 + $1))93" --seeds 127.0.0.1:19593,127.0.0.1:19693,127.0.0.1:19793 \
    --set default.replication.factor=3 --set offsets.topic.num.partitions=2 --set share.coordinator.state.topic.num.partitions=2 \
    "${settings[@]}" >/dev/null &
  pids[$1]=$!
}
well() { until "$fanfold" cluster status >/dev/null 2>&1; do sleep 0.2; done; }
list() { "$fanfold" consume "$@" -q -e -f '%t %p %o %T %K %k %S %s %h\n'; }

for id in 1 2 3; do start $id; done
for port in 19592 19692 19792; do FANFOLD_BROKERS=127.0.0.1:$port well; done

# Node 2 is replaced. Its former directory stays in the sample, because the cluster must keep refusing it.
if [ -n "${4:-}" ]; then
  kill -9 "${pids[2]}"
  wait "${pids[2]}" || true
  mv node-2/data node-2/replaced
  until "$fanfold" cluster replace 2 --execute; do sleep 0.5; done # it is refused until the node counts as down
  start 2
  for port in 19592 19692 19792; do FANFOLD_BROKERS=127.0.0.1:$port well; done
  for id in 1 2 3; do jq -e '.replaced | length == 1' "node-$id/data/cluster.json"; done
fi

"$fanfold" topic create orders --partitions 3 -c retention.ms=-1 -c min.insync.replicas=2
"$fanfold" topic create customers -c cleanup.policy=compact
seq 40 | "$fanfold" produce orders -q -z lz4
printf 'a:1\nb:2\na:3\n' | "$fanfold" produce customers -q -K :
"$fanfold" consume orders --group billing -n 30 -q >/dev/null

# Replicas of a second incarnation.
"$fanfold" cluster reassign orders:0 --to 1,2 --execute --wait >/dev/null
"$fanfold" cluster reassign orders:0 --to 1,2,3 --execute --wait >/dev/null
well

api=127.0.0.1:19594/v1/queues
change() { # TIMES
  for i in $(seq "$1"); do printf 'next\nurl=%s\nrequest=PUT\ndata={"max_length":"%d"}\n' "$api/changed" "$i"; done | tail -n +2 | curl -sS -K - >/dev/null
}
queue() { # TOPIC GROUP FLAGS...; it has five records, and two jobs are done
  "$fanfold" topic create "$1" --if-not-exists -c retention.ms=-1
  "$fanfold" queue create "$1" --group "$2" "${@:3}"
  seq 5 | "$fanfold" produce "$1" -q
  "$fanfold" queue work "$1" --group "$2" --exec true -n 2 -q
}
if [ -n "${3:-}" ]; then
  queue mail service --max-length 100 --rate 1000/s
  queue sms service --max-deliveries 7 --no-dead-letters
  for name in deleted-early deleted-late; do # without node 3, their tombstones stay
    "$fanfold" topic create $name --partitions 3 --replicas 1 -c retention.ms=-1
    queue $name $name --no-dead-letters
  done
  change 3900 # a snapshot needs 8,192 entries; a change writes two, and is slower while a node is down
fi

if [ -n "${4:-}" ]; then bash "$here/add-release.sh" "$fanfold"; fi

# Node 3 lacks the last records.
kill -9 "${pids[3]}"
wait "${pids[3]}" || true
seq 41 60 | "$fanfold" produce orders -q -z zstd

if [ -n "${3:-}" ]; then
  curl -fsS -X DELETE $api/deleted-early
  until [ -e node-1/data/metadata/manifest ] && [ -e node-2/data/metadata/manifest ]; do change 20; done
  curl -fsS -X DELETE $api/deleted-late
  "$fanfold" queue create mail --group service --max-length 200
  "$fanfold" queue create mail --group audit --from end --no-dead-letters
  for name in 'mail?group=service' 'sms?group=service' 'mail?group=audit'; do curl -fsS "$api/$name"; done >queues.txt
fi

list "${topics[@]}" | sort >records.txt
"$fanfold" group reset-offsets billing --all-topics --export | sort >offsets-billing.csv
"$fanfold" topic describe "${topics[@]}" -o json >topics.json
if [ -n "${4:-}" ]; then "$fanfold" backup create backups --encrypt-to public-key.txt; fi
kill "${pids[1]}" "${pids[2]}"
wait "${pids[1]}" "${pids[2]}" || true

tar -czf "$archive" --owner=0 --group=0 node-* ${4:+store backups sample.key outbox.sql} ./*.txt offsets-*.csv topics.json
du -h "$archive"
