#!/usr/bin/env bash
# Installs what the client programs need into the user's cache, with the languages' own package
# managers, and builds the programs in .work. FANFOLD_TIER=long adds those of the long run.
# --kafka adds the tools of Apache Kafka, the reference broker. What is there already stays.
set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=.ci/install.sh
. ../.ci/install.sh
work=$PWD/.work
mkdir -p "$work"

# newest_jdk prints the home of the newest JDK that can be found.
newest_jdk() {
  local best=0 home='' dir version
  for dir in "${JAVA_HOME:-}" /usr/lib/jvm/* "$(dirname "$(dirname "$(readlink -f "$(command -v javac || true)")")")"; do
    [[ -n $dir && -x $dir/bin/javac && -x $dir/bin/java ]] || continue
    version=$("$dir/bin/javac" -version 2>&1 | sed -E 's/^javac ([0-9]+).*/\1/')
    [ "$version" -gt "$best" ] 2>/dev/null && best=$version home=$dir
  done
  [ "$best" -ge 17 ] && echo "$home"
}

jdk=$(newest_jdk || true)
missing=()
[ -n "$jdk" ] || missing+=('a JDK, 17 or newer (JAVA_HOME or /usr/lib/jvm)')
for tool in c++ go micromamba mvn node npm python3; do
  command -v "$tool" >/dev/null || missing+=("$tool")
done
if command -v python3 >/dev/null && ! python3 -c 'import venv, ensurepip' 2>/dev/null; then
  missing+=("python3's venv and ensurepip")
fi
if ! command -v "${CHROMIUM:-chromium}" >/dev/null; then
  if [ -n "${CHROMIUM:-}" ] || ! from_debian chromium fonts-dejavu-core; then
    missing+=('Chromium (chromium on the PATH, or the program that CHROMIUM names)')
  fi
fi
command -v jq >/dev/null || from_debian jq || missing+=(jq)
if [ "${FANFOLD_TIER:-}" = long ]; then
  symfony=(php-cli php-amqp php-symfony-amqp-messenger php-symfony-messenger php-symfony-event-dispatcher php-symfony-dependency-injection)
  php clients/amqp/php/messenger.php >/dev/null 2>&1 || from_debian "${symfony[@]}" || missing+=("${symfony[*]}, for the long run")
fi
if [ ${#missing[@]} -gt 0 ]; then
  echo "interop/setup.sh: these are missing and must be installed first:" >&2
  printf '  %s\n' "${missing[@]}" >&2
  exit 1
fi

# js_programs SOURCE NAME copies the programs to .work/NAME, beside their packages.
js_programs() {
  node_packages "$1" "$work/$2"
  cp "$1"/*.mjs "$work/$2/"
}

# confluent_js DIR installs Confluent's JavaScript client. The package's own script would download a binary from outside
# the registry, or spend minutes on librdkafka. So this compiles only the addon, for conda-forge's librdkafka.
confluent_js() {
  local librdkafka=$cache/librdkafka headers
  headers=$(node -p 'path.resolve(process.execPath, "../../include/node")')
  npm_install clients/confluent-js "$1"
  cd "$1/node_modules/@confluentinc/kafka-javascript"
  mkdir -p build/Release
  # As one file, so that Node's headers are compiled once. The other files need the templates of common.cc.
  { echo src/common.cc && find src -name '*.cc' ! -name common.cc; } | sed 's/.*/#include "&"/' >build/addon.cc
  c++ -std=c++20 -shared -fPIC -w -DNODE_GYP_MODULE_NAME=addon -I . -I ../../nan -I "$headers" -I "$librdkafka/include/librdkafka" \
    -o build/Release/confluent-kafka-javascript.node build/addon.cc \
    "$librdkafka/lib/librdkafka++.so" "$librdkafka/lib/librdkafka.so" -Wl,-rpath,"$librdkafka/lib"
}

# java_programs SOURCE JARS NAME [FILE...] fetches the jars, and compiles the Java files in SOURCE,
# and the further ones, to .work/NAME.
java_programs() {
  local files=("$1"/*.java "${@:4}")
  jars "$1" "$2"
  once "$work/$3" "$(checksum "$1/pom.xml" "${files[@]}")" \
    "$jdk/bin/javac" --release 17 -proc:none -d "$work/$3" -cp "$cache/$2/lib/*" "${files[@]}"
}

echo "$jdk" >"$work/jdk"
python_packages clients/python/requirements.txt "$work/venv"
js_programs clients/js js
js_programs clients/browser browser
from_conda librdkafka librdkafka=2.14.1
confluent=$cache/confluent-js-$(checksum clients/confluent-js/package*.json <(node --version))
once "$confluent" npm confluent_js "$confluent"
link "$confluent" "$work/confluent-js"
java_jars=java-$(checksum clients/java/pom.xml)
java_programs clients/java "$java_jars" java-classes
link "$cache/$java_jars/lib" "$work/java-lib"
java_programs clients/connect kafka-connect-4.4.0 connect-classes
mkdir -p "$work/connect-classes/META-INF/services"
echo LineSource >"$work/connect-classes/META-INF/services/org.apache.kafka.connect.source.SourceConnector"
jars broker/kafka kafka-4.4.0
install_seaweedfs
go build -o "$work/bin/" ./clients/...

if [ "${FANFOLD_TIER:-}" = long ]; then
  java_programs clients/flink flink-2.2.1 flink-classes
  jars clients/mirror kafka-mirror-4.3.1

  # AWS's SDKs and tools, and the libraries on them.
  from_conda aws-tools awscli=2.36 opentofu=1.11.5 terraform-provider-aws=6.46.0
  python_packages clients/aws/python/requirements.txt "$work/celery"
  js_programs clients/aws/js aws-js
  java_programs clients/aws/java aws-java aws-classes clients/aws/java/spring/*.java
  go build -C clients/aws/go -o "$work/bin/aws-go" .

  # RabbitMQ, the reference for AMQP, and the frameworks that are written for it.
  from_conda rabbitmq-4.2.5 rabbitmq-server=4.2.5
  python_packages clients/amqp/python/oslo-requirements.txt "$work/oslo"
  js_programs clients/amqp/nest nest
  python_packages clients/amqp/python/celery-requirements.txt "$work/celery-amqp"
  java_programs clients/amqp/spring spring-amqp spring-amqp-classes
fi
if [ "${1:-}" = --kafka ]; then
  jars broker/tools kafka-tools-4.3.1
fi
