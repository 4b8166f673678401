#!/usr/bin/env bash
# Writes a data directory with what began with feature levels 2 and 3, and lists what is in it:
#
#   go build -o /tmp/fanfold ./cmd/fanfold
#   bash cmd/fanfold/testdata/stored/make-level-3.sh /tmp/fanfold level-3.tar.gz
#
# With a number as third argument it also has a queue whose state is large: of twice that many
# jobs, every other one was delayed, and the others are done. With a fourth it also has a job that was
# taken over HTTP, and with a fifth what SQS, SNS and AMQP store. With a sixth, the last records of a topic are
# only in the write-ahead log, as after a loss of power. With a seventh it also has what add-release.sh makes,
# an encrypted backup, and the backup of another node that ran with --secure. It needs the free ports 19592, 19594, 19524 and 19572.
set -euo pipefail

fanfold=$(realpath "$1") archive=$(realpath "$2") here=$(cd "$(dirname "$0")" && pwd) work=$(mktemp -d)
export FANFOLD_BROKERS=127.0.0.1:19592
cd "$work"
broker='' sqs=${5:+127.0.0.1:19524}
topics=(orders payments) settings=() folders=(data)
if [ -n "${7:-}" ]; then
  topics+=(archive)
  folders+=(store)
  settings=(--set "remote.storage.url=file://$work/store" --set remote.log.manager.task.interval.ms=20
    --set log.segment.delete.delay.ms=0 --set push.allowed.hosts=127.0.0.1:19594)
fi
trap 'kill -9 $broker 2>/dev/null || true; rm -rf "$work"' EXIT

start() {
  : >out
  "$fanfold" serve --data-dir data --listen "$FANFOLD_BROKERS" --http-listen 127.0.0.1:19594 --set offsets.topic.num.partitions=2 \
    --set transaction.state.log.num.partitions=2 --set share.coordinator.state.topic.num.partitions=2 \
    --set authorizer.class.name=StandardAuthorizer --set super.users=User:ANONYMOUS "${settings[@]}" ${sqs:+--sqs=$sqs --amqp=127.0.0.1:19572} >out &
  broker=$!
  until grep -q 'Ctrl-C stops it' out; do sleep 0.1; done
}

list() { "$fanfold" consume "$@" -q -e -f '%t %p %o %T %K %k %S %s %h\n'; }

start
"$fanfold" topic create orders --partitions 2 -c retention.ms=-1
for i in $(seq 60); do echo "customer-$i:order $i"; done | "$fanfold" produce orders -K : -q
"$fanfold" consume orders --group billing -n 30 -q >/dev/null

# A transaction of either outcome.
"$fanfold" topic create payments -c retention.ms=-1
(cd "$here" && go run ./transactions)

# A queue with jobs that are done, dead, delayed and waiting.
"$fanfold" queue create jobs --max-deliveries 1 --delays
for i in $(seq 8); do echo "job $i"; done | "$fanfold" produce jobs -q
echo 'a late job' | "$fanfold" produce jobs -q -H fanfold.deliver.at=4102444800000
"$fanfold" queue work jobs --exec 'grep -v 3' -n 5 -q >/dev/null || true

if [ -n "${3:-}" ]; then
  "$fanfold" queue create large --delays
  for i in $(seq "$3"); do printf 'fanfold.deliver.after=%d later\nnow=1 now\n' $((3600000 + 100 * i)); done | "$fanfold" produce large -q -f '%h %s\n'
  "$fanfold" queue work large --exec true -n "$3" -q
  echo "$3" >large.txt
fi

if [ -n "${4:-}" ]; then
  curl -fsS -o /dev/null -X PUT 127.0.0.1:19594/v1/queues/leased
  curl -fsS -o /dev/null 127.0.0.1:19594/v1/topics/leased/messages -d 'a job'
  curl -fsS -X POST '127.0.0.1:19594/v1/queues/leased/take?visibility=12h' | jq -r '.messages[0].receipt' >receipt.txt
fi

# Who may do what, and how much.
echo 'correct horse' | "$fanfold" user create alice
"$fanfold" acl add alice write topic 'orders*'
"$fanfold" quota set --user alice produce=10MiB

if [ -n "$sqs" ]; then
  call() { curl -fsS -o /dev/null "$sqs" -d "$1"; }
  call 'Action=CreateQueue&QueueName=mail&Attribute.1.Name=DelaySeconds&Attribute.1.Value=0&Attribute.2.Name=MaximumMessageSize&Attribute.2.Value=4096&Tag.1.Key=team&Tag.1.Value=post'
  call 'Version=2010-03-31&Action=CreateTopic&Name=events'
  call 'Version=2010-03-31&Action=Subscribe&TopicArn=arn:aws:sns:us-east-1:000000000000:events&Protocol=sqs&Endpoint=arn:aws:sqs:us-east-1:000000000000:mail'
  "$fanfold" amqp vhost create shop --api http://127.0.0.1:19594
  (cd "$here" && go run ./amqp amqp://127.0.0.1:19572/shop)
  "$fanfold" user key create alice >/dev/null
  "$fanfold" user key list >keys.txt
fi

if [ -n "${7:-}" ]; then bash "$here/add-release.sh" "$fanfold"; fi

kill -9 "$broker"
wait "$broker" || true
start
if [ -n "${6:-}" ]; then
  replica=$(dirname "$(grep -lx payments data/topics/*/name)")/0
  until compgen -G "$replica/in-wal-*" >/dev/null; do echo 'in the segment' | "$fanfold" produce payments -p 0 -q; done
  cp -r "$replica" synced
  for i in 1 2 3; do echo "only in the write-ahead log $i" | "$fanfold" produce payments -p 0 -q -z none; done
fi
list "${topics[@]}" | sort >records.txt
"$fanfold" group reset-offsets billing --all-topics --export | sort >offsets-billing.csv
"$fanfold" topic describe "${topics[@]}" -o json >topics.json
for verb in user acl quota; do "$fanfold" "$verb" list >"$verb.txt"; done
if [ -n "${7:-}" ]; then "$fanfold" backup create backups --encrypt-to public-key.txt; fi
kill -9 "$broker"
wait "$broker" || true
if [ -n "${6:-}" ]; then
  cp synced/* "$replica"
  for i in 1 2 3; do grep -q "only in the write-ahead log $i" data/wal-*; done
fi
mkdir before
cp -r "${folders[@]}" before
start
"$fanfold" queue work jobs --exec 'cat; echo' --exit | sort >jobs.txt
"$fanfold" consume dlq.jobs -q -e >dead.txt
kill -9 "$broker"
wait "$broker" || true
rm -rf "${folders[@]}"
mv before/* .

if [ -n "${7:-}" ]; then
  echo 'correct horse' >admin-password.txt
  : >out
  "$fanfold" serve --secure --admin-password-file admin-password.txt --data-dir secured --listen "$FANFOLD_BROKERS" --http-listen off >out &
  broker=$!
  until grep -q 'Ctrl-C stops it' out; do sleep 0.1; done
  as_admin() { "$fanfold" "$@" --login admin --password-file admin-password.txt --tls-ca secured/security/ca.crt; }
  as_admin topic create salaries --partitions 1 -c retention.ms=-1
  echo confidential | as_admin produce salaries -q
  as_admin backup create secured-backups
  kill "$broker"
  wait "$broker"
fi

tar -czf "$archive" --owner=0 --group=0 "${folders[@]}" ${7:+backups secured-backups sample.key outbox.sql} ./*.txt offsets-*.csv topics.json
du -h "$archive"
