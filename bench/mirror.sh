#!/usr/bin/env bash
# Measures `fanfold mirror run` beside MirrorMaker 2. Both copy the same backlog from one Apache Kafka, each to a node of its own.
#
#   bash bench/mirror.sh bin/fanfold [ROUNDS]   # needs Linux, Java, Maven, jq, 20 GB in TMPDIR, and the ports 19770 to 19773
#
# The copiers are stopped (SIGSTOP) while Kafka gets a backlog, and then take turns. So no start-up counts. Round 0 warms Java up.
set -euo pipefail

fanfold=$(realpath "$1") rounds=${2:-3} work=$(mktemp -d)
cd "$(dirname "$0")/../interop"
# shellcheck source=.ci/install.sh
. ../.ci/install.sh
jars broker/kafka kafka-4.4.0
jars clients/mirror kafka-mirror-4.3.1
logging=$PWD/broker/kafka/log4j2.properties
cd "$work"
trap 'exec 2>/dev/null; jobs -p | xargs -r kill -9; wait; rm -rf "$work"' EXIT

kafka=127.0.0.1:19770
declare -A target=([mirror]=127.0.0.1:19772 [MirrorMaker]=127.0.0.1:19773) pid

# run_java JARS CLASS ARGUMENT... replaces its shell. The flags are those of Kafka's scripts, with the heap of Connect's.
run_java() {
  exec "${JAVA_HOME:+$JAVA_HOME/bin/}java" -Xms1G -Xmx2G -server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 \
    -Dlog4j2.configurationFile="$logging" -cp "$cache/$1/lib/*" "${@:2}" >>log 2>&1
}

# records BROKER TOPIC prints the sum of the topic's end offsets.
records() { "$fanfold" topic describe "$2" --brokers "$1" -o json | awk '/"end_offset"/ { sum += $2 } END { printf "%.0f", sum }'; }
has_records() { [ "$(records "$1" "$2")" -ge "$3" ]; }
cpu_ticks() { awk '{ print $14 + $15 }' "/proc/$1/stat"; }
peak_mib() { awk '/^VmHWM/ { print int($2 / 1024) }' "/proc/$1/status"; }

await() {
  local deadline=$((SECONDS + 300))
  until "$@" >/dev/null 2>&1; do
    if [ $SECONDS -gt $deadline ]; then
      printf 'waited in vain for: %s\n%s\n' "$*" "$(tail -n 30 log)" >&2
      exit 1
    fi
    sleep 0.1
  done
}

# fill TOPIC FLAG... writes about 500 MB of values to Kafka, in batches of the Java producer's default size.
fill() {
  local want=$(($(records $kafka "$1") + 500000))
  until has_records $kafka "$1" $want; do
    "$fanfold" bench produce --brokers $kafka --topic "$@" --batch-bytes 16KiB --rate 100000 --warmup 0s --duration 1s --verify=false >>log 2>&1
  done
  sync
}

# turn COPIER TOPIC prints the records of 1 KiB that it copies in a second, and its CPU time for each in microseconds.
# The rate counts from the first records that arrive.
turn() {
  local to=${target[$1]} end before ticks first began
  end=$(records $kafka "$2") before=$(records "$to" "$2") ticks=$(cpu_ticks "${pid[$1]}")
  kill -CONT "${pid[$1]}"
  await has_records "$to" "$2" $((before + 1))
  first=$(records "$to" "$2") began=$EPOCHREALTIME
  await has_records "$to" "$2" "$end"
  jq -nc "{rate: (($end - $first) / ($EPOCHREALTIME - $began)), cpu: (($(cpu_ticks "${pid[$1]}") - $ticks) * 1e4 / ($end - $before))}"
  kill -STOP "${pid[$1]}"
  sync
}

# compare TOPIC FLAG... prints the medians of the rounds.
compare() {
  local round copier
  for round in $(seq 0 "$rounds"); do
    fill "$@"
    for copier in mirror MirrorMaker; do turn $copier "$1" >>"$1.$copier"; done
    echo "$1, round $round: $(tail -qn 1 "$1".{mirror,MirrorMaker} | jq -rs 'map(.rate | floor) | join(" and ")') records/s" >&2
  done
  for copier in mirror MirrorMaker; do
    jq -rs --arg name "$1, $copier" 'def median(f): .[1:] | map(f) | sort | .[length / 2 | floor];
      "\($name): \(median(.rate) | floor) records/s, \(median(.rate) * 1024 / 1e6 | floor) MB/s of values, \(median(.cpu) * 10 | round / 10) µs of CPU a record"' "$1.$copier"
  done
}

cat >kafka.properties <<END
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:19771
listeners=PLAINTEXT://$kafka,CONTROLLER://127.0.0.1:19771
controller.listener.names=CONTROLLER
log.dirs=kafka
offsets.topic.replication.factor=1
broker.session.timeout.ms=120000
END

# MirrorMaker gets a task for each core and large batches. It does not compress again, which saves it time.
cat >mirror.properties <<END
clusters = old, new
old.bootstrap.servers = $kafka
new.bootstrap.servers = ${target[MirrorMaker]}
old->new.enabled = true
topics = plain, lz4
replication.policy.class = org.apache.kafka.connect.mirror.IdentityReplicationPolicy
old.consumer.isolation.level = read_committed
tasks.max = $(nproc)
new.producer.batch.size = 262144
new.producer.linger.ms = 10
new.session.timeout.ms = 300000
new.rebalance.timeout.ms = 300000
offset-syncs.topic.location = target
emit.heartbeats.enabled = false
emit.checkpoints.enabled = false
sync.topic.acls.enabled = false
$(printf '%sreplication.factor = 1\n' '' {checkpoints,offset-syncs}.topic. {config,offset,status}.storage.)
END

(run_java kafka-4.4.0 kafka.tools.StorageTool format -t ZmFuZm9sZC1pbnRlcm9wAQ -c kafka.properties)
run_java kafka-4.4.0 kafka.Kafka kafka.properties &
for copier in mirror MirrorMaker; do
  "$fanfold" serve --data-dir "$copier" --listen "${target[$copier]}" --http-listen 127.0.0.1:0 >>log 2>&1 &
done
await "$fanfold" topic list --brokers $kafka
"$fanfold" topic create plain lz4 --partitions 8 --brokers $kafka >>log

"$fanfold" mirror run plain lz4 --from $kafka --brokers "${target[mirror]}" >>log 2>&1 &
pid[mirror]=$!
run_java kafka-mirror-4.3.1 org.apache.kafka.connect.mirror.MirrorMaker mirror.properties --clusters new &
pid[MirrorMaker]=$!
echo first | "$fanfold" produce plain --brokers $kafka >>log 2>&1
for copier in mirror MirrorMaker; do
  await has_records "${target[$copier]}" plain 1
  kill -STOP "${pid[$copier]}"
done

compare plain
compare lz4 --text --compression lz4
echo "peak memory with 16 partitions: mirror $(peak_mib "${pid[mirror]}") MiB, MirrorMaker $(peak_mib "${pid[MirrorMaker]}") MiB"

"$fanfold" topic create wide --partitions 1000 --brokers $kafka --timeout 2m >>log
fill wide --round-robin
end=$(records $kafka wide)
"$fanfold" mirror run wide --from $kafka --brokers "${target[mirror]}" >>log 2>&1 &
await has_records "${target[mirror]}" wide "$end"
echo "peak memory with 1,000 partitions and a backlog of $end records: mirror $(peak_mib $!) MiB"
