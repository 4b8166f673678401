#!/usr/bin/env bash
# Makes the key stores of the tests with Java's keytool: an authority, a key with a certificate of it,
# and the two certificates as trusted ones. "old" is how keytool encrypted before Java 12.
set -euo pipefail
cd "$(dirname "$0")"
rm -f ./*.jks ./*.p12
password=(-storepass changeit)
dir=$(mktemp -d)
trap 'rm -r "$dir"' EXIT
keytool -genkeypair -alias ca -keyalg EC -dname CN=authority -ext bc:c -validity 36500 -keystore "$dir/ca.p12" "${password[@]}"
keytool -exportcert -alias ca -keystore "$dir/ca.p12" "${password[@]}" -file "$dir/ca.crt"
for store in 'key.jks -storetype JKS' 'key.p12' 'key-old.p12 -J-Dkeystore.pkcs12.legacy'; do
  read -r file more <<<"$store"
  to=(-keystore "$file" "${password[@]}" $more)
  keytool -genkeypair -alias alice -keyalg EC -dname CN=alice -validity 36500 -keypass changeit "${to[@]}"
  keytool -certreq -alias alice "${to[@]}" | keytool -gencert -rfc -alias ca -validity 36500 -keystore "$dir/ca.p12" "${password[@]}" >"$dir/alice.crt"
  cat "$dir/alice.crt" >"$dir/chain"
  keytool -exportcert -rfc -alias ca -keystore "$dir/ca.p12" "${password[@]}" >>"$dir/chain"
  keytool -importcert -noprompt -alias alice -file "$dir/chain" "${to[@]}"
done
for store in 'trust.jks -storetype JKS' 'trust.p12' 'trust-old.p12 -J-Dkeystore.pkcs12.legacy'; do
  read -r file more <<<"$store"
  to=(-keystore "$file" "${password[@]}" $more)
  keytool -importcert -noprompt -alias ca -file "$dir/ca.crt" "${to[@]}"
  keytool -importcert -noprompt -alias alice -file "$dir/alice.crt" "${to[@]}"
done
