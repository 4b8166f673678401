# `make` lists the targets.
.PHONY: help build dist cluster test processes race stress lint fuzz cross interop bench ci full long

help: ## list the targets
	@sed -n 's/^\([a-z]*\):.*## /\1	/p' $(MAKEFILE_LIST) | expand -t 12

build: ## the binary, as bin/fanfold
	CGO_ENABLED=0 go build -trimpath -o bin/fanfold ./cmd/fanfold

dist: ## archives, Debian packages, an image, the libraries and checksums in dist/; VERSION=1.2.3 overrides the source's version
	rm -rf dist
	go run -C deploy/dist . -version '$(VERSION)'

cluster: build ## three nodes on this machine, until Ctrl-C: 127.0.0.1:9092, 9192, 9292
	bash deploy/local-cluster.sh bin/fanfold

test: ## the quick tier of the tests; it needs only Go
	go test ./...

processes: ## all tests that start processes
	bash .ci/run full processes

race: ## all packages under the race detector
	bash .ci/run long race-simulation race

stress: ## the CI tier with random delays in syncs, metadata and locks
	bash .ci/run stress

lint: ## formatting, vet, and the linters of all languages
	bash .ci/run full build lint

fuzz: ## the fuzz targets that a client reaches before its login, briefly
	bash .ci/run fuzz

cross: ## check the types for linux, darwin and windows on amd64 and arm64
	bash .ci/run cross

interop: ## the other languages' clients, with part of Go's source tree
	bash interop/run.sh --quick

bench: ## Fanfold beside other brokers, in over an hour: bench/RESULTS.md
	go run ./bench/compare

ci: ## the gate, which each change must pass
	bash .ci/run

full: ## the gate and the slower checks: over an hour
	bash .ci/run full

long: ## the long tier, and the long form of the other checks: hours
	bash .ci/run long
