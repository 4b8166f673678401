#!/usr/bin/env bash
# OpenTofu applies main.tf, and then has nothing to change. Its provider comes from the folder $1, and from no registry.
set -euo pipefail
cp "$(dirname "$0")/main.tf" .
export TF_VAR_endpoint=$AWS_ENDPOINT_URL TF_IN_AUTOMATION=1 TF_INPUT=0 CHECKPOINT_DISABLE=1
tofu init -no-color -plugin-dir "$1"
tofu apply -no-color -auto-approve
tofu plan -no-color -detailed-exitcode
echo ok plan
[ "$(tofu output -raw caller)" = arn:aws:iam::000000000000:user/alice ]
echo ok identity
