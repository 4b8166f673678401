#!/usr/bin/env bash
# Writes a data directory with what began with feature level 13:
#
#   go build -o /tmp/fanfold ./cmd/fanfold
#   bash cmd/fanfold/testdata/stored/make-level-13.sh /tmp/fanfold level-13.tar.gz
#
# It needs curl, Python, and the free ports 19592 and 19593.
set -euo pipefail

fanfold=$(realpath "$1") archive=$(realpath "$2") work=$(mktemp -d)
export FANFOLD_BROKERS=127.0.0.1:19592
cd "$work"
: >out
"$fanfold" serve --data-dir data --listen "$FANFOLD_BROKERS" --http-listen 127.0.0.1:19593 --set offsets.topic.num.partitions=2 >out &
broker=$!
trap 'kill -9 $broker 2>/dev/null || true; rm -rf "$work"' EXIT
until grep -q 'Ctrl-C stops it' out; do sleep 0.1; done

api=http://127.0.0.1:19593/v1/queues
# take QUEUE VISIBILITY prints the receipt of a job.
take() {
  curl -sSf -X POST "$api/$1/take?wait=10s&visibility=$2" -H 'Fanfold-Isolation: true' -H 'Fanfold-Worker: mailer on web-1' -H 'Fanfold-Take-Id: sample' |
    python3 -c 'import json, sys; print(json.load(sys.stdin)["messages"][0]["receipt"])'
}
error='{"type": "Declined", "message": "no funds", "stack": "pay.py:7"}'
for queue in dead crashing; do
  "$fanfold" queue create "$queue" --partitions 1 --max-deliveries 3 --backoff 0s
  echo job | "$fanfold" produce "$queue" -q
  curl -sSf "$api/$queue/nack" -d "{\"receipts\": [\"$(take "$queue" 1m)\"], \"error\": $error}"
done

# A dead letter with its history.
curl -sSf "$api/dead/reject" -d "{\"receipts\": [\"$(take dead 1m)\"]}"
until "$fanfold" job show dead:0:0 -o json | grep -q '"dead_letter"'; do sleep 0.1; done

# Two workers are lost, and a third has the job to run it alone.
take crashing 1s
take crashing 1s
take crashing 12h

kill -9 "$broker"
wait "$broker" || true
tar -czf "$archive" --owner=0 --group=0 data
du -h "$archive"
