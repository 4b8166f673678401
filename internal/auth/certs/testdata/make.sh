#!/usr/bin/env bash
# Makes one key for tests, encrypted in four ways with the password changeit, and its certificate.
set -euo pipefail
cd "$(dirname "$0")"
trap 'rm -f plain.key' EXIT
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 36500 -subj /CN=test -keyout plain.key -out test.crt
files=(-in plain.key -passout pass:changeit)
openssl pkcs8 -topk8 "${files[@]}" -v2 aes-256-cbc -out aes.key
openssl pkcs8 -topk8 "${files[@]}" -v2 des3 -v2prf hmacWithSHA1 -out 3des.key
openssl pkcs8 -topk8 "${files[@]}" -v1 PBE-SHA1-3DES -out sha1-3des.key
openssl ec "${files[@]}" -aes128 -out traditional.key
