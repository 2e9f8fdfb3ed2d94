# "make" without a target prints this list. CONTRIBUTING.md describes the test-* targets, which run single suites.
#
#   make demo        build, run three nodes, and show a failover and a growing cluster
#   make run         build, and serve on port 6379 with the data in ./data
#   make build       build bin/larder
#   make package     build bin/larder_VERSION_ARCH.deb, for Debian and Ubuntu
#   make release     build archives for Linux and macOS, Debian packages and checksums in bin/release
#   make test        run the unit tests at a small size, and test the Go client and a few real servers; needs only Go
#   make tools       install the programs that further tests need, with apt-get, npm and micromamba
#   make check       before each push, after make test: lint, and run all tests except the long ones, with lock checks
#   make lint        run gofmt, go vet, staticcheck and the style tests
#   make test-all    before a release: run every test in full length, and again with the race detector
#   make bench       run the benchmarks beside Redis and Valkey (options: BENCH="-quick")
#   make fuzz T=60s  run every fuzz target in turn, each for that long
#   make jepsen T=30m SEED=7   inject faults into real processes for that long, and check the clients' histories
#   make simulate T=8h SEED=7  do the same in simulated time, within one process

export GO ?= go
# With -trimpath, builds contain no local paths, so all clones share Go's build cache.
# Information for debuggers takes a fifth of the compiler's time, so only DEBUG=1 adds it. Stack traces and profiles do not need it.
export GOFLAGS := $(shell $(GO) env GOFLAGS) -trimpath $(if $(DEBUG),,-gcflags=all=-dwarf=false -ldflags=-w)
T     ?= 60s
BENCH ?=
SEED  ?=

# The stages of test-all, in order.
STAGES = lint lint-deploy vet-macos test-unit test-client test-deploy test-race-unit test-race-client test-race-processes test-race-history \
	test-integration test-bounds

# Redis 8.8, Valkey 9.1 and RedisVL are optional. make tools installs them if micromamba is available; otherwise their tests are skipped.
export LARDER_REDIS8 ?= $(CURDIR)/bin/redis8/bin/redis-server
export LARDER_VALKEY ?= $(CURDIR)/bin/valkey/bin/valkey-server
export LARDER_REDISVL ?= $(CURDIR)/bin/redisvl/bin/python
# The same goes for Kubernetes, PostgreSQL 18, redis-py 7.4 and older Node.js libraries, which only test-all needs, and make tools-all installs.
export LARDER_KUBERNETES ?= $(CURDIR)/bin/kubernetes/bin
export LARDER_POSTGRES_BIN ?= $(CURDIR)/bin/postgresql/bin
export LARDER_NODE_REDIS ?= $(CURDIR)/bin/node-redis
export LARDER_REDIS_PY ?= $(CURDIR)/bin/redis-py/bin/python

# Each of these targets runs one suite of scripts/test-suite.sh. PLAIN_SUITES start a server that is built like that of make run,
# and SERVER_SUITES one with lock checks.
PLAIN_SUITES = test-smoke test-short-client
SERVER_SUITES = test-processes test-simulation test-integration test-bounds test-upgrade test-platforms test-client test-race-client test-deploy
SUITES = $(PLAIN_SUITES) $(SERVER_SUITES) test-packages test-lockorder test-storage test-replies test-unit test-history \
	test-race-packages test-race-unit test-race-processes test-race-history

# Releases are built without cgo, so tests run that configuration too. scripts/test-suite.sh turns cgo on for the race detector.
build build-plain-server build-test-server build-test-report lint lint-deploy test check test-all test-client-and-history jepsen simulate $(SUITES): export CGO_ENABLED = 0

# Compilers, linters and tests collect garbage half as often as by default, as the server does.
test check test-all lint lint-deploy vet-macos simulate: export GOGC ?= 200
# A build alone can afford more memory.
build: export GOGC ?= 400

.PHONY: help demo run build package release tools tools-all lint lint-deploy vet-macos test check test-all test-race test-client-and-history \
	build-plain-server build-test-server build-test-report $(SUITES) bench fuzz jepsen simulate clean

help:
	@sed -n 's/^#  \( make\)/ \1/p' Makefile

demo:
	@echo "building bin/larder; the first build takes a few minutes"
	@$(MAKE) --no-print-directory build
	exec bin/larder demo

run:
	@echo "building bin/larder; the first build takes a few minutes"
	@$(MAKE) --no-print-directory build
	@mkdir -p data
	exec bin/larder server --dir ./data

build:
	$(GO) build -o bin/larder ./cmd/larder

package:
	deploy/package.sh

release:
	deploy/release.sh

# These install the programs and libraries that tests use, unless they are present. No other target installs anything.
tools:
	@.ci/tools

tools-all:
	@LARDER_TEST_ALL=1 .ci/tools

lint:
	@scripts/lint.sh

# These two take minutes, because they analyze Helm and Kubernetes, and compile everything again. .ci/run has them, and make check does not.
lint-deploy:
	staticcheck=$$($(GO) tool -n staticcheck) && cd deploy/test && $(GO) vet ./... && "$$staticcheck" ./...

vet-macos:
	GOOS=darwin GOARCH=arm64 CGO_ENABLED=0 $(GO) vet ./...

# $(call stage,TITLE,ARGUMENTS) announces a stage of make test or make check, and runs Make with the arguments.
stage = +@echo "=== $(1), after $$(($$(date +%s) - $(STARTED))) s"; $(MAKE) --no-print-directory $(2)

# $(call finish,SUITES) lists the tests that these suites have skipped.
finish = @echo "=== summary"; bin/testreport summary $(1:%=bin/results/%.json); echo "make $@ passed in $$(($$(date +%s) - $(STARTED))) s"

WITHOUT_REDIS = no redis-server: the comparisons of commands, scripts, RESP, RDB and directives with Redis are skipped; \
	its recorded replies in engine/command/testdata/replies stand in for the commands on keys

test check: STARTED := $(shell date +%s)

# All stages reuse the packages that make run has compiled. Tests of real processes spend much of their time waiting, so they run
# beside each other.
test:
	$(call stage,1/3: building the server; without an earlier build it takes a few minutes,build-plain-server)
	$(call stage,2/3: unit tests,test-packages)
	$(call stage,3/3: the Go client; real servers through crashes and a failover and a restore,-j2 test-short-client test-smoke)
	@command -v redis-server >/dev/null || echo "$(WITHOUT_REDIS)"
	$(call finish,packages short-client smoke)

# All stages share the build with lock checks, except those with the race detector.
check:
	$(call stage,1/5: lint,lint)
	$(call stage,2/5: unit tests and the Go client at their usual size and with lock checks,test-lockorder test-client)
	$(call stage,3/5: the recorded replies of Redis; concurrent packages with the race detector,test-replies test-race-packages)
	$(call stage,4/5: server processes; histories; simulations,-j3 test-processes test-history test-simulation)
	$(call stage,5/5: deployment,test-deploy)
	$(call finish,lockorder client replies race-packages processes history deploy)

test-all: export LARDER_TEST_ALL = 1
test-all:
	@MAKE="$(MAKE)" scripts/run-stages.sh $(STAGES)

test-race: test-race-unit test-race-client test-race-processes test-race-history

test-client-and-history: test-client
	@scripts/test-suite.sh history

$(SUITES): build-test-report
	@scripts/test-suite.sh $(@:test-%=%)

# Without LARDER_PROGRAM, each test package would build its own server.
$(SERVER_SUITES): export LARDER_PROGRAM = $(CURDIR)/bin/lockorder/larder
$(SERVER_SUITES): build-test-server
$(PLAIN_SUITES): export LARDER_PROGRAM = $(CURDIR)/bin/plain/larder
$(PLAIN_SUITES): build-plain-server

build-plain-server:
	GOGC=400 $(GO) build -buildvcs=false -o bin/plain/ ./cmd/larder

build-test-server:
	GOGC=400 $(GO) build -buildvcs=false -tags lockorder -o bin/lockorder/ ./cmd/larder

build-test-report:
	@$(GO) build -buildvcs=false -o bin/ ./internal/test/testreport

bench:
	$(GO) run ./benchmarks $(BENCH)

fuzz:
	@scripts/fuzz.sh $(T)

# A failing history is saved in bin/jepsen: its operations, its faults, and a diagram of each key that is not linearizable.
jepsen:
	LARDER_HISTORY_TIME=$(T) LARDER_HISTORY_SEED=$(SEED) LARDER_HISTORY_DIR=$(CURDIR)/bin/jepsen \
		$(GO) test -count=1 -timeout 0 -v -run '^TestLongHistory$$' ./integration/history

simulate:
	@scripts/simulate.sh $(T) $(SEED)

clean:
	rm -rf bin
