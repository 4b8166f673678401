#!/usr/bin/env bash
# Gives a running cluster a schedule, a queue that pushes, a tiered topic, a snoozed job, job histories, job results,
# a recorded death, a retry token, a replacing queue and mirrors. It also writes the dump of an outbox table and a key
# for backups: add-release.sh FANFOLD.
# make-level-3.sh and make-cluster.sh run it in the folder of their sample.
# FANFOLD_DATABASE must be the URL of an empty PostgreSQL database, and the ports 19595 to 19599 must be free.
set -euo pipefail
fanfold=$1
source_dir=$(mktemp -d)
trap 'kill -9 $(jobs -p) 2>/dev/null || true; rm -rf "$source_dir"' EXIT

# await TEXT COMMAND... repeats the command until its output has the text.
await() { until [[ $("${@:2}" 2>&1) == *"$1"* ]]; do sleep 0.1; done; }

# The schedule goes on while the sample is made, so only its first jobs are listed.
"$fanfold" topic create ticks --partitions 1 -c retention.ms=-1
"$fanfold" schedule create poll --topic ticks --every 1s --value go
"$fanfold" consume ticks -n 2 -q -f '%h\n' >ticks.txt

# One job is pushed, to the cluster's own HTTP API. The second one waits, because the queue is paused.
"$fanfold" topic create pushed --partitions 1
"$fanfold" queue create hooks --partitions 1 --push http://127.0.0.1:19594/v1/topics/pushed/messages | grep -o 'whsec_[A-Za-z0-9+/=]*' >push-secret.txt
echo 'was pushed' | "$fanfold" produce hooks -q
until "$fanfold" queue describe hooks -o json | jq -e '.ready + .locked == 0' >/dev/null; do sleep 0.1; done
"$fanfold" consume pushed -n 1 -q
"$fanfold" queue pause hooks
echo 'has waited' | "$fanfold" produce hooks -q

# Three records are only in the store, and the fourth is only on the disks.
"$fanfold" topic create archive --partitions 1 -c retention.ms=-1 -c remote.storage.enable=true -c local.retention.ms=1
for i in 1 2 3; do
  echo "tiered $i" | "$fanfold" produce archive -q -z none
  until [[ $("$fanfold" topic describe archive) == *"local from offset $i on"* ]]; do sleep 0.1; done
done
while grep -rq 'tiered [123]' --include='*.log' --exclude-dir=store .; do sleep 0.1; done # each replica removes its own segments
"$fanfold" topic alter archive -c local.retention.ms=-1
echo 'local' | "$fanfold" produce archive -q

# The first job is snoozed for the longest possible time, and the second one waits.
"$fanfold" queue create exports --partitions 1
printf 'snoozed\nwaiting\n' | "$fanfold" produce exports -q
api=http://127.0.0.1:19594/v1/queues/exports
receipt=$(curl -fsS -X POST "$api/take?wait=10s" | jq -r '.messages[0].receipt')
date -u -d '+8760 hours' +%FT%TZ >snoozed-until.txt
curl -fsS "$api/snooze" -d "{\"receipts\": [\"$receipt\"], \"delay\": \"8760h\"}"

# take URL VISIBILITY prints the receipt of a job from the queue at that URL.
take() {
  curl -fsS -X POST "$1/take?wait=30s&visibility=$2" -H 'Fanfold-Isolation: true' -H 'Fanfold-Worker: mailer on web-1' |
    jq -er '.messages[0].receipt'
}
# fail_job URL fails the next job of the queue at that URL.
fail_job() {
  local receipt
  receipt=$(take "$1" 1m)
  curl -fsS "$1/nack" -d "{\"receipts\": [\"$receipt\"], \"error\": {\"type\": \"Declined\", \"message\": \"no funds\", \"stack\": \"pay.py:7\"}}"
}

# Job histories: a dead letter, and a waiting job that has lost two workers and so must run alone.
api=http://127.0.0.1:19594/v1/queues
for queue in declined crashing; do
  "$fanfold" queue create "$queue" --partitions 1 --max-deliveries 5 --backoff 0s
  echo job | "$fanfold" produce "$queue" -q
  fail_job "$api/$queue"
done
receipt=$(take "$api/declined" 1m)
curl -fsS "$api/declined/reject" -d "{\"receipts\": [\"$receipt\"]}"
await '"dead_letter"' "$fanfold" job show declined:0:0 -o json
take "$api/crashing" 1s
take "$api/crashing" 1s
await '"state": "ready"' "$fanfold" job show crashing:0:0 -o json
for queue in declined crashing; do "$fanfold" job show "$queue:0:0" -o json >"history-$queue.txt"; done

# Job results, kept for the longest possible time: the first job has returned a value, and the second one waits.
"$fanfold" queue create reports --partitions 1 --keep-results 366d
printf 'finished\nwaiting\n' | "$fanfold" produce reports -q
receipt=$(take "$api/reports" 1m)
date -u -d '+366 days' +%FT%TZ >result-kept-until.txt
curl -fsS "$api/reports/ack" -d "{\"receipts\": [\"$receipt\"], \"results\": [{\"value\": {\"rows\": 42}}]}"
"$fanfold" job show reports:0:0 -o json >result.txt

# A recorded death. The queue has no dead letters, so only its results topic knows how the job ended.
"$fanfold" queue create bounced --partitions 1 --keep-results 366d --max-deliveries 1 --no-dead-letters
echo job | "$fanfold" produce bounced -q
date -u -d '+366 days' +%FT%TZ >death-kept-until.txt
fail_job "$api/bounced"
await '"ending": "dead"' "$fanfold" job show bounced:0:0 -o json
"$fanfold" job show bounced:0:0 -o json >history-bounced.txt

# The state of a retry token that was used with the numbers 0 and 1.
"$fanfold" topic create signups --partitions 1 -c retention.ms=-1
for number in 0 1; do
  curl -fsS http://127.0.0.1:19594/v1/topics/signups/messages -H "Fanfold-Retry-Token: token-of-the-sample.$number" -d "signup $number"
done

# A replacing queue, with a replaced job and a waiting job.
"$fanfold" queue create reindex --partitions 1 --replace-waiting 366d
printf 'version 1\nversion 2\n' | "$fanfold" produce reindex --key product-7 -q
until "$fanfold" queue describe reindex -o json | jq -e '.removed.replaced == 1 and .ready == 1' >/dev/null; do sleep 0.1; done

# serve PORT starts a cluster that is not part of the sample. Its HTTP API has the next port.
serve() {
  "$fanfold" serve --data-dir "$source_dir/$1" --listen "127.0.0.1:$1" --http-listen "127.0.0.1:$(($1 + 1))" \
    --set offsets.topic.num.partitions=2 >"$source_dir/$1.out" &
  await 'Ctrl-C stops it' cat "$source_dir/$1.out"
}
source=127.0.0.1:19595 origin=127.0.0.1:19597
there() { "$fanfold" "$@" --brokers "$source"; }
serve 19595
serve 19597

# The sample is the standby of a queue with a failed and a finished job, and of a schedule. The source has itself
# got that queue from a mirror, so the sample also stores an ancestry. The schedule is paused, so the stored export
# has a comment with a kind.
"$fanfold" queue create refunds --partitions 1 --backoff 0s --brokers "$origin"
printf 'failed\nfinished\n' | "$fanfold" produce refunds -q --brokers "$origin"
"$fanfold" mirror run --from "$origin" --brokers "$source" &
mirror=$!
until [ "$(there mirror status | grep -c 'in sync')" = 2 ]; do sleep 0.1; done
there mirror promote '*' --quiet-for 1s
kill "$mirror"
wait "$mirror"
fail_job http://127.0.0.1:19596/v1/queues/refunds
there job cancel refunds:0:1
there job show refunds:0:0 -o json >history-refunds.txt
there schedule create yearly --topic refunds --cron '0 0 1 7 *' --value tick
there schedule pause yearly

# It also has a mirror with the offsets of a group.
there topic create invoices --partitions 2 -c retention.ms=-1
for i in $(seq 20); do echo "customer-$i:invoice $i"; done | there produce invoices -K : -H region=eu -q
there consume invoices --group accounting -n 5 -q >/dev/null
"$fanfold" mirror run --from "$source" &
mirror=$!
await yearly "$fanfold" export --source-of refunds
until "$fanfold" mirror promote refunds --force --dry-run --from 127.0.0.1:19599 -o json | jq -e 'any(.[]; .queues[0].jobs == 1)'; do sleep 0.1; done
await '"state": "ready"' "$fanfold" mirror status invoices -o json
format='%t %p %o %T %K %k %S %s %h\n'
there consume invoices -q -e -f "$format" | sort >mirrored.txt
until "$fanfold" consume invoices -q -e -f "$format" | sort | cmp -s - mirrored.txt; do sleep 0.1; done
there group reset-offsets accounting --all-topics --export | sort >offsets-accounting.csv
kill "$mirror"
wait "$mirror"

# The relay publishes one row of the outbox. Three more are inserted after it has stopped.
sql() { psql "$FANFOLD_DATABASE" -qAt -v ON_ERROR_STOP=1 -c "$1"; }
"$fanfold" queue create shipments --partitions 1 --priorities
"$fanfold" outbox init
sql "INSERT INTO fanfold_outbox (topic, id, key, value) VALUES ('shipments', 'job-0', 'a', 'was relayed')"
"$fanfold" outbox relay &
relay=$!
await 'rows: 0' sql "SELECT 'rows: ' || count(*) FROM fanfold_outbox"
kill "$relay"
wait "$relay"
sql "INSERT INTO fanfold_outbox (topic, id, key, value, headers) VALUES ('shipments', 'job-1', 'a', 'text', '{\"region\": \"eu\"}')"
sql "INSERT INTO fanfold_outbox (topic, id, key_bytes, value_bytes) VALUES ('shipments', 'job-2', 'a', 'bytes')"
sql "INSERT INTO fanfold_outbox (topic, id, key, value, priority) VALUES ('shipments', 'job-3', 'a', 'urgent', 7)"
pg_dump "$FANFOLD_DATABASE" --inserts --no-owner --no-privileges >outbox.sql
sql 'DROP TABLE fanfold_outbox, fanfold_outbox_relay'

"$fanfold" backup keygen sample.key >public-key.txt
