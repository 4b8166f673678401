#!/usr/bin/env bash
# Measures tiered storage beside curl, with one node and a SeaweedFS on this machine, under Linux:
#
#   bash bench/tiered.sh ./fanfold      # needs weed, curl and jq, 15 GB in TMPDIR, and the ports 19780 to 19789
set -euo pipefail

fanfold=$(realpath "$1") work=$(mktemp -d)
export FANFOLD_BROKERS=127.0.0.1:19780 AWS_ENDPOINT_URL_S3=http://127.0.0.1:19782 AWS_REGION=us-east-1
export AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=test AWS_EC2_METADATA_DISABLED=true
bucket=$AWS_ENDPOINT_URL_S3/bench
segments=(-c segment.bytes=33554432)
cd "$work"
trap 'jobs -p | xargs -r kill -9; wait 2>/dev/null; rm -rf "$work"' EXIT

s3() { curl -fs --no-progress-meter --aws-sigv4 aws:amz:us-east-1:s3 -u test:test -H x-amz-content-sha256:UNSIGNED-PAYLOAD "$@"; }
uploaded() { curl -fs 127.0.0.1:19781/metrics | awk '/^fanfold_tiered_uploaded_bytes_total/ { printf "%.0f", $2 }'; }
peak() { awk '/^VmHWM/ { print int($2 / 1024) }' "/proc/$broker/status"; }
rate() { "$fanfold" bench "$@" -o json 2>>log | jq 'first(.. | .mb_per_second? | numbers) | floor'; }
write() { rate produce --duration 4s --verify=false --partitions 4 "${segments[@]}" "$@"; }
all_remote() { "$fanfold" topic describe "$1" -o json | jq -e '[.. | objects | select(.tiered)] | length > 0 and all(.tiered.local_start_offset == .end_offset)'; }

await() {
  for _ in $(seq 600); do
    if "$@" >/dev/null 2>&1; then return; fi
    sleep 0.2
  done
  echo "waited in vain for: $*" >&2
  exit 1
}

# restart also empties the cache.
restart() {
  if [ -n "${broker:-}" ]; then kill "$broker" && wait "$broker"; fi
  "$fanfold" serve --data-dir data --listen "$FANFOLD_BROKERS" --http-listen 127.0.0.1:19781 --set remote.storage.url=s3://bench \
    --set remote.log.manager.task.interval.ms=200 --set log.segment.delete.delay.ms=0 >>log 2>&1 &
  broker=$!
  await "$fanfold" cluster status
  sync
}

# fill TOPIC PARTITIONS puts about 1 GB into the store.
fill() {
  "$fanfold" topic create "$1" --partitions "$2" "${segments[@]}" -c remote.storage.enable=true -c local.retention.ms=3000 >>log
  rate produce --topic "$1" --rate 100000 --duration 9s --verify=false >/dev/null
  await all_remote "$1"
}

# download AT_ONCE prints curl's rate for the objects that the file urls lists.
download() {
  local began=$EPOCHREALTIME bytes
  bytes=$(s3 --parallel --parallel-max "$1" --config urls -w '%{size_download}\n' | jq -s add)
  jq -n "$bytes / ($EPOCHREALTIME - $began) / 1e6 | floor"
}

mkdir store
weed -logdir=store server -s3 -dir=store -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -master.volumeSizeLimitMB=1024 -volume.max=100 \
  -s3.port.iceberg=0 -s3.port=19782 -s3.port.grpc=19783 -master.port=19784 -master.port.grpc=19785 -volume.port=19786 \
  -volume.port.grpc=19787 -filer.port=19788 -filer.port.grpc=19789 >store/log 2>&1 &
await s3 -X PUT "$bucket"
head -c 4M /dev/urandom >object
await s3 -T object "$bucket/ready-[1-3]" # the first writes wait for new volumes
restart
fill one 1
s3 "$bucket" | grep -o '<Key>[^<]*' | sed "s|<Key>\(.*\)|url=$bucket/\1\noutput=/dev/null|" >urls
fill fifty 50
for _ in 1 2 3; do
  restart
  echo "read, MB/s: one partition $(rate consume --topic one); curl $(download 1), with four at once $(download 4)"
  restart
  before=$(peak)
  echo "read, MB/s: 50 partitions $(rate consume --topic fifty); the broker's memory grew by $(($(peak) - before)) MiB"
done

# curl uploads as much as the broker has, which shows what the store itself takes of the machine.
for round in 1 2 3; do
  restart
  alone=$(write)
  restart
  tiered=$(write -c remote.storage.enable=true) objects=$(($(uploaded) >> 22))
  restart
  s3 --rate "$((objects * 12))/m" -T object "$bucket/$round-[1-$objects]" &
  beside=$(write)
  wait $!
  echo "write, MB/s: tiered $tiered, with $objects objects; not tiered $alone, and $beside beside curl's uploads"
done
