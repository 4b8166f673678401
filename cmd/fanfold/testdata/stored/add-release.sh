#!/usr/bin/env bash
# Gives a running cluster a schedule, a queue that pushes and a tiered topic: add-release.sh FANFOLD.
# make-level-3.sh and make-cluster.sh run it in the folder of their sample.
set -euo pipefail
fanfold=$1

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
