# shellcheck shell=bash disable=SC2154 # .ci/run sets form, tmp, cores and step_dir
# The steps of .ci/run. A step goes on after a failed `check`, and ends at any other failed command.

staticcheck_version=v0.8.2
golangci_version=v2.15.0
actionlint_version=v1.7.12
prometheus_version=v0.316.0 # of its Go module; that is release 3.16
govulncheck_version=v1.11.0
helm_version=4.2.0
kubernetes_version=1.34.3
etcd_version=3.4.16

gate_list=$PWD/.ci/gate.txt

# .golangci.yml holds for the lines that were written after this commit.
lint_since=c8d568a22869

# all_tags select all test files of a module.
all_tags=ci,processes

# modules are the folders with a go.mod: the product, the other clients, the
# checks of what deploys it, and the program of `make dist`.
modules=(. interop deploy/check deploy/dist)

# Packages whose goroutines share memory. The race detector repeats their tests;
# in its long form, those of all packages. The slowest come first.
race_packages=(./internal/node ./log ./partition ./replication/... ./broker ./internal/coordinators/shard ./internal/testing/simnet ./internal/lock ./internal/deadnode ./internal/wait ./internal/wire ./internal/gateway/amqp ./internal/testing/integration/amqp)

# Tests that take a minute and more under the race detector, and give it nothing
# new: they try each call or byte of a log in one goroutine, plant a fault to
# see that the simulation finds it, repeat a part of TestSimulation, or copy large logs. Only the long form repeats them.
exhaustive_tests='^Test(EveryCallFails|EveryCallOfACompactionFails|DamageOfACompactedLog|TruncatedFiles|FlippedBits|Planted.*|ResizedClusters|LibraryOnRunningNodes)$'

# Trees that parse what a client can send before it authenticates. The short form of the fuzz step has only their
# targets. The seed corpora of all targets run in `go test`.
exposed_trees=(./broker ./protocol ./internal/gateway ./internal/formats/amqp ./internal/auth/jwt ./internal/auth/scram)

# Packages whose fuzz targets run a server or a log for each input. They get a tenth of the inputs.
slow_fuzzers=(./broker ./internal/gateway/httpapi ./log ./replication/peer)

# The tests of the alerts. Unlike the other tests with the tag processes, they need the tag synctests.
alarms=./internal/testing/simtest/alarms

# by_form GATE FULL LONG prints the argument for the form of this run.
by_form() {
  case $form in
  gate) echo "$1" ;;
  full) echo "$2" ;;
  long) echo "$3" ;;
  esac
}

# tier prints the tier of the tests in this run.
tier() { by_form ci ci long; }

# inside DIR COMMAND... runs the command there.
inside() (
  cd "$1" || exit
  "${@:2}"
)

# go_test TIER ARGUMENT... runs tests. It takes no results from Go's cache.
go_test() {
  FANFOLD_TIER=$1 check follow go test -json -count=1 -timeout "$(by_form 30m 1h 4h)" "${@:2}"
}

# gate_packages STEP prints the packages that gate.txt lists for a step. It fails if there are none, or if any line
# is malformed, because the gate would then pass with fewer tests.
gate_packages() {
  awk -v step="$1" '
    /^#/ || NF == 0 { next }
    NF != 3 || $1 !~ /^(processes|interop|libraries)$/ { wrong = "line " NR " must have a step (processes, interop or libraries), a package and one test" }
    $1 == step && !seen[$2]++ { print $2; found = 1 }
    END {
      if (!wrong && !found) wrong = "no line has the step " step
      if (wrong) { print ".ci/gate.txt: " wrong > "/dev/stderr"; exit 1 }
    }' "$gate_list"
}

# gate_tests STEP PACKAGE prints the names that gate.txt lists for a package, as regular expressions.
gate_tests() { awk -v step="$1" -v package="$2" '$1 == step && $2 == package { gsub(/\*/, ".*", $3); print $3 }' "$gate_list"; }

# run_gate STEP TIER ARGUMENT... runs the tests that gate.txt lists for a step, one package at a time.
run_gate() {
  local listed package pattern path name
  listed=$(gate_packages "$1")
  for package in $listed; do
    # Go matches each level of a name separately, so TestA/b becomes ^TestA$/^b$.
    pattern=$(gate_tests "$1" "$package" | sed 's|/|$/^|g; s|.*|^&$|' | paste -s -d '|' -)
    go_test "${@:2}" -run "$pattern" "$package"
    path=$(go list -e "$package")
    gate_tests "$1" "$package" | while read -r name; do check has_result "$path" "$name"; done
  done
}

# has_history fails in a shallow clone and in an archive.
has_history() { git cat-file -e "$lint_since^{commit}" 2>/dev/null; }

# has_result IMPORT_PATH TEST fails unless the test has run in this step, because `go test -run` ignores an unknown name.
has_result() {
  grep -qE "\"Package\":\"$1\",\"Test\":\"$2\"" "$step_dir/tests.json" ||
    die "no test that matches $2 has ended in $1. If you have renamed or moved it, change .ci/gate.txt"
  has_history || return 0 # the tests of releases then skip themselves, and the summary lists them
  grep -qE "\"Action\":\"(pass|fail)\",\"Package\":\"$1\",\"Test\":\"$2\"" "$step_dir/tests.json" ||
    die "$2 in $1 was skipped, but the gate needs it. The summary has the reason"
}

# packages TEMPLATE prints what `go list` makes of the template for each package, as words for go_test.
packages() { go list -e -tags "$all_tags" -f "$1" ./... | sed 's|^github.com/fanfold/fanfold|.|'; }

# needs_tag TAG prints a pattern for the build constraints that require the tag. `ci || processes` requires neither.
# TestBuildConstraintsOfTests refuses other forms.
needs_tag() { echo "^//go:build (.*&& )?$1( &&.*)?\$"; }

# tagged TAG prints the packages that have a file which requires the build tag.
tagged() {
  { grep -rlE --include='*.go' --exclude-dir={.work,interop,deploy,testdata} "$(needs_tag "$1")" . || true; } | sed 's|/[^/]*$||' | sort -u
}

# analyze TAGS_FLAG COMMAND... runs vet or a linter on the files of all modules and build tags. The tag
# stress is set only for the packages that name it, because all others would be compiled again.
analyze() {
  local module package
  for module in "${modules[@]}"; do check inside "$module" "${@:2}" "$1=$all_tags" ./...; done
  for package in $(tagged stress); do check "${@:2}" "$1=$all_tags,stress" "$package"; done
}

step_build() {
  check formatting
  for module in "${modules[@]}"; do check inside "$module" go build ./...; done
  analyze -tags go vet
}

formatting() {
  local files
  files=$(find . -name .git -prune -o -name .work -prune -o -name '*.go' -print0 | xargs -0 gofmt -l)
  [ -z "$files" ] || die "gofmt would change these files; run gofmt -w on them:
$files"
}

step_modules() {
  for module in "${modules[@]}"; do
    check inside "$module" go mod tidy -diff
    check inside "$module" go mod verify
  done
  check no_test_clients
}

# no_test_clients: the clients that are only tested against stay out of the product's go.mod.
no_test_clients() {
  local foreign
  foreign=$(go mod edit -json interop/go.mod | sed -n 's/^.*"Path": "\(.*\)".*$/\1/p' |
    grep -E -i 'sarama|kafka-go|confluent' || true)
  [ -n "$foreign" ] || die "interop/go.mod names no other client: the check of go.mod would check nothing"
  while read -r path; do
    if grep -F -q "$path" go.mod; then die "go.mod requires $path, which belongs to interop/go.mod alone"; fi
  done <<<"$foreign"
}

step_lint() {
  PATH=$tmp/bin:$PATH
  for language in shell python javascript; do check bash .ci/lint-scripts.sh "$language"; done
  check lint_workflows
  if [ "$form" != gate ]; then check lint_all_go; fi
  check lint_new_go
}

lint_workflows() {
  go_program "github.com/rhysd/actionlint/cmd/actionlint@$actionlint_version" "$tmp/bin"
  actionlint .github/workflows/*.yml
}

lint_all_go() {
  go_program "honnef.co/go/tools/cmd/staticcheck@$staticcheck_version" "$tmp/bin"
  analyze -tags staticcheck
}

lint_new_go() {
  if ! has_history; then
    not_run "golangci-lint: it needs git and the commit $lint_since to tell new code from old. In a shallow clone, run: git fetch --unshallow"
    return
  fi
  go_program "github.com/golangci/golangci-lint/v2/cmd/golangci-lint@$golangci_version" "$tmp/bin"
  # golangci-lint asks `git diff` which lines are new. Beyond its limit on the number of files, git stops looking
  # for renames, and all lines of a moved file would count as new.
  local -x GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0=diff.renameLimit GIT_CONFIG_VALUE_0=0
  analyze --build-tags golangci-lint run --config "$PWD/.golangci.yml" --new-from-rev "$lint_since"
}

# step_vulnerabilities fails if the product calls code with a known vulnerability. It downloads Go's vulnerability
# database, which changes without a commit, so it is part of neither the gate nor the full run.
step_vulnerabilities() {
  go_program "golang.org/x/vuln/cmd/govulncheck@$govulncheck_version" "$tmp/bin"
  # Users with an older Go download the toolchain of go.mod, so scan that one even if this machine has a newer one.
  GOTOOLCHAIN=$(awk '$1 == "toolchain" { print $2 }' go.mod) "$tmp/bin/govulncheck" ./cmd/fanfold ./client/...
}

# install_servers provides the servers that some tests of the ci tier start.
install_servers() {
  check install_seaweedfs
  check install_postgres
  PATH=$PATH:$cache/seaweedfs/bin:$cache/postgres/bin
}

# step_quick runs the README's command, `go test ./...`.
step_quick() {
  go_test quick ./...
}

# step_test runs all tests that start no processes. The long form also runs the small sizes of the random tests
# with its new seed.
step_test() {
  install_servers
  if [ "$form" = long ]; then
    go_test quick -tags ci ./...
    go_test long -tags ci -p 1 ./...
  else
    go_test ci -tags ci ./...
  fi
  [ "$form" != gate ] || return 0
  # Parts of package client take part in these simulations only with franz-go's tag synctests. With that tag,
  # most of the product is compiled again.
  go_test "$(by_form quick quick long)" -tags ci,synctests -run '^Test(Simulation|LibraryOnRunningNodes|MirroredClusters)$' ./internal/testing/simtest
  go_test "$(by_form ci ci long)" -tags ci,synctests -run '^TestStreamKeepsOrderThroughRandomEvents$' ./client
}

# process_tests PACKAGE prints a pattern for the tests in the package's files with the tag processes.
process_tests() {
  grep -lE "$(needs_tag processes)" "$1"/*_test.go | xargs sed -nE 's/^func ((Test|Fuzz|Example)[A-Za-z0-9_]*)\(.*/\1/p' | paste -s -d '|' -
}

# install_promtool builds it, because conda-forge's Prometheus lacks it. The tag leaves out the clients of all clouds.
install_promtool() { GOFLAGS+=' -tags=remove_all_sd' go_program "github.com/prometheus/prometheus/cmd/promtool@$prometheus_version" "$tmp/bin"; }

# test_alerts checks that a healthy cluster is silent. Beyond the gate, it also causes the fault of each alert.
test_alerts() {
  check install_promtool
  PATH=$tmp/bin:$PATH
  go_test ci -tags "$all_tags,synctests" -run "$(by_form '^Test(Silence|EveryAlertHasAFault)$' . .)" "$alarms"
  check has_result "$(go list "$alarms")" TestSilence
}

# step_processes runs the tests that step_test leaves out: those that need the tag processes. It runs one package at a time.
step_processes() {
  local package pattern
  install_servers
  test_alerts
  if [ "$form" = gate ]; then
    run_gate processes ci -tags "$all_tags"
    return
  fi
  for package in $(tagged processes | grep -vx "$alarms"); do
    pattern=$(process_tests "$package")
    go_test "$(tier)" -tags "$all_tags" -run "^($pattern)\$" "$package"
  done
}

# step_stress runs all tests with the delays of internal/stress. The tags are in GOFLAGS, so that the
# programs that tests build get the delays too.
step_stress() {
  GOFLAGS+=" -tags=$all_tags,stress"
  go_test ci -p 1 ./...
}

# with_race prepares a step for the race detector. Its tests get one thread (-cpu 1), except clusters of
# processes: in the virtual time of testing/synctest, Go 1.26's race detector crashes if two threads fire
# timers at once (https://go.dev/issue/78156). It finds races on one thread too.
#
# With franz-go's tag synctests, the simulation runs all of package client. All tests of these steps have the
# tag, so that nothing is compiled twice.
with_race() {
  command -v "$(go env CC)" >/dev/null || die "$(go env CC) is not installed; the race detector needs a C compiler"
  export CGO_ENABLED=1
}

# step_race_simulation runs simulated clusters under the race detector. It is part of the long form.
step_race_simulation() {
  with_race
  go_test ci -race -cpu 1 -tags ci,synctests -timeout 60m -skip "$(by_form "$exhaustive_tests" "$exhaustive_tests" '')" ./internal/testing/simtest
}

# step_race: clusters of processes run after the other packages, since each process is ten times as slow. The tests
# of a package run one at a time: on their one thread, a test in virtual time would use up the deadline of one in real time.
step_race() {
  with_race
  if [ "$form" != long ]; then
    go_test quick -race -cpu 1 -parallel 1 -tags ci,synctests -skip "$exhaustive_tests" "${race_packages[@]}"
    go_test quick -race -tags "$all_tags,synctests" -run '^TestKilled(Broker|Nodes)' ./cmd/fanfold
    return
  fi
  local others
  others=$(packages '{{.ImportPath}}' | grep -vx -e ./cmd/fanfold -e ./internal/testing/simtest)
  # shellcheck disable=SC2086 # one word for each package
  go_test ci -race -cpu 1 -parallel 1 -tags "$all_tags,synctests" $others
  go_test quick -race -tags "$all_tags,synctests" ./cmd/fanfold
}

# fuzz_targets prints the package and the name of each fuzz target of this run.
fuzz_targets() {
  local trees=("${exposed_trees[@]}")
  if [ "$form" = long ]; then trees=(.); fi
  grep -roE --include='*_test.go' --exclude-dir=.work '^func Fuzz[A-Z][A-Za-z0-9_]*' "${trees[@]}" |
    sed 's|/[^/]*:func||' | sort || die 'no fuzz target found'
}

# build_fuzzers builds their packages. Coverage guides the fuzzer through the module's
# own packages; what they import stays as it was built before.
build_fuzzers() {
  local package all
  all=$(fuzz_targets | cut -d ' ' -f 1 | sort -u)
  for package in $all; do
    check inside "$package" go test -c -tags "$all_tags" -gcflags=github.com/fanfold/fanfold/...=-d=libfuzzer -o "$tmp/fuzz/$package/fuzzer"
  done
}

# step_fuzz gives each core its share of the targets.
step_fuzz() {
  local core package target workers=()
  build_fuzzers
  for ((core = 0; core < cores; core++)); do
    # `check` counts the failures of the whole step, so it sees the results afterwards, one at a time.
    fuzz_targets | awk "NR % $cores == $core" | while read -r package target; do fuzz "$package" "$target"; done &
    workers+=($!)
  done
  wait "${workers[@]}"
  fuzz_targets | while read -r package target; do check fuzz_result "$package" "$target"; done
}

# fuzz PACKAGE TARGET tries a number of inputs. With a time instead, Go's fuzzer sometimes fails with
# "context deadline exceeded" although it has found nothing.
fuzz() {
  local dir=$tmp/fuzz/$1 inputs
  inputs=$(by_form 20000 20000 500000)
  if among "$1" "${slow_fuzzers[@]}"; then inputs=$((inputs / 10)); fi
  mkdir -p "$dir"
  if inside "$1" "$dir/fuzzer" -test.run='^$' -test.fuzz="^$2\$" -test.fuzztime="${inputs}x" \
    -test.fuzzcachedir="$dir/corpus" -test.fuzzminimizetime=10x -test.parallel=1 </dev/null >"$dir/$2.out" 2>&1; then
    touch "$dir/$2.passed"
  fi
}

# fuzz_result PACKAGE TARGET also prints an input that failed, because CI keeps no files.
fuzz_result() {
  local out=$tmp/fuzz/$1/$2.out input
  if [ -f "$tmp/fuzz/$1/$2.passed" ]; then
    printf '%-34s %-26s %s\n' "$1" "$2" "$(grep 'execs:' "$out" | tail -n 1)"
    return
  fi
  cat "$out"
  input=$(sed -n 's/^ *Failing input written to //p' "$out")
  if [ -n "$input" ]; then cat "$1/$input"; fi
  return 1
}

# step_cross checks the types of everything on the other platforms, as step_test does too. Its long
# form also vets everything there. The long form of step_deploy builds the program there.
step_cross() {
  go_test ci -run '^TestOtherPlatforms$' ./internal/testing/lint
  [ "$form" = long ] || return 0
  for os in darwin windows; do check env GOOS="$os" GOARCH=amd64 go vet -tags "$all_tags" ./...; done
}

# step_bench runs workloads of the comparison for a second, and judges no time:
# each reads back what it wrote. The long form runs all, the short one a few.
step_bench() {
  if [ "$form" != long ]; then
    check go run ./bench/compare -quick -systems fanfold -out "$tmp/bench" \
      -workloads produce-1k,exchange-64,consume-disk,transactions-16,recovery,queue-single,queue-http,failover-kill
    return
  fi
  check go run ./bench/compare -quick -workloads single -systems fanfold,floor -out "$tmp/bench"
  check go run ./bench/compare -quick -workloads queue -systems fanfold -out "$tmp/bench-queue"
  check go run ./bench/compare -quick -workloads jobs-cluster,stream,amqp-prefetch-cluster,partitions-idle,cluster-queue,cluster-produce,cluster-latency,zones-latency,failover-kill -systems fanfold -out "$tmp/bench-cluster"
}

# step_deploy builds a release for this machine, and runs a job with its Debian package
# and with its image. It checks the compose file and the Helm chart without running them. The long
# form builds all platforms twice, tries `go install`, and runs the chart on a control plane.
step_deploy() {
  check install_kubernetes
  check install_promtool
  PATH=$tmp/bin:$cache/helm/bin:$cache/kubernetes/bin:$PATH
  for module in deploy/dist deploy/check; do inside "$module" go_test "$(tier)" -tags processes ./...; done
}

install_kubernetes() {
  command -v micromamba >/dev/null || die 'micromamba is not installed; it installs Helm and Kubernetes for the tests of the chart'
  from_conda helm "kubernetes-helm=$helm_version"
  [ "$form" = long ] || return 0
  from_conda kubernetes "kubernetes-server=$kubernetes_version" "kubernetes-client=$kubernetes_version" "etcd=$etcd_version"
}

# step_libraries tests each library by itself, and then all of them on clusters.
step_libraries() {
  for language in typescript python; do check bash .ci/libraries.sh "$language"; done
  check bash .ci/libraries.sh django
  check bash interop/libraries/setup.sh
  check install_postgres
  PATH=$PATH:$cache/postgres/bin
  if [ "$form" = gate ]; then
    inside interop run_gate libraries ci
    return
  fi
  check install_nginx
  check install_uwsgi
  PATH=$PATH:$cache/nginx/sbin:$cache/uwsgi/bin # uWSGI comes last, because it has its own python3
  inside interop go_test ci ./libraries
}

# step_interop sets a seed, because these tests would draw one.
step_interop() {
  export FANFOLD_SEED=${FANFOLD_SEED:-1}
  if [ "$form" = gate ]; then
    bash interop/setup.sh
    inside interop run_gate interop quick
    return
  fi
  check follow bash interop/run.sh "$(by_form --quick --quick --long)" --json
}
