# What a developer and the checks need; "make" alone lists it.
#
#   make run         build, and serve on port 6379 with the data in ./data
#   make build       bin/larder
#   make package     bin/larder_VERSION_ARCH.deb, for Debian and Ubuntu
#   make release     bin/release: archives for Linux and macOS, Debian packages, and checksums
#   make test        before each push: lint, and every package once, without the tests that take long
#   make test-all    before a release: every test in full length, with and without the race detector
#   make bench       the benchmark table, beside redis-server (BENCH="-quick" and so on)
#   make fuzz T=60s  every fuzz target in turn, for that long each
#   make jepsen T=30m SEED=7   faults of all kinds and moves for that long; what clients saw is checked (docs/guarantees.md)
#   make simulate T=8h SEED=7  the same in simulated time, without processes: thousands of histories in a night

GO    ?= go
# What is built names no folder of this machine, so all clones share Go's cache.
export GOFLAGS := $(shell $(GO) env GOFLAGS) -trimpath
T     ?= 60s
BENCH ?=
SEED  ?=

# Packages with locks or atomics of their own run under the race detector if they or their tests start goroutines; they are
# found, not listed.
RACE_FORMAT = {{$$dir := .Dir}}{{range .Imports}}{{if eq . "sync" "sync/atomic" "github.com/larder-db/larder/lock"}}{{$$dir}}{{"\n"}}{{end}}{{end}}
STARTS = go func|^[[:space:]]+go [a-zA-Z.]+\(|\.Go\(|\.Parallel\(\)
RACED = $$(for dir in $$($(GO) list -f '$(RACE_FORMAT)' ./... | sort -u | grep -v /integration); do \
	if grep -qE '$(STARTS)' $$dir/*.go; then echo $$dir; fi; done)

# lint has vetted all of it.
TEST = $(GO) test -vet=off
STATICCHECK = staticcheck=$$($(GO) tool -n staticcheck)
DETECTOR = if command -v $$($(GO) env CC) >/dev/null; then detector=-race; else echo "no C compiler: the race detector is left out"; fi

# Tests that do not depend on a real disk have their files in memory, where there are 4 GB of room and programs may run. So they wait for no syncs.
IN_MEMORY = if [ -z "$$TMPDIR" ] && [ -w /dev/shm ] && [ "$$(df -Pk /dev/shm | awk 'NR == 2 {print $$4}')" -gt 4000000 ] && \
	! grep -q ' /dev/shm .*noexec' /proc/mounts; then export TMPDIR=/dev/shm; fi

# Compilers, linters and tests collect garbage half as often as by default. The server does so anyway.
test test-all lint simulate: export GOGC ?= 200

# Tests run in the build whose mutexes check their order (lock/lock.go), with servers of the same build; the race detector's
# run of test-all, and all that measures, in the ordinary one.
CHECKED = -tags lockorder

# Redis 8.8 and Valkey 9.1 are optional: .ci/tools installs them where micromamba is there, and tests skip what needs a missing one.
export LARDER_REDIS8 ?= $(CURDIR)/bin/redis8/bin/redis-server
export LARDER_VALKEY ?= $(CURDIR)/bin/valkey/bin/valkey-server

# ioredis is a library that tests use: .ci/tools installs it in bin/node where it can. What a process was doing when its test
# failed is kept in bin/_artifacts.
IOREDIS = if [ -z "$$LARDER_IOREDIS" ] && [ -d bin/node ]; then export LARDER_IOREDIS=$(CURDIR)/bin/node; fi
PROCESSES = $(TEST) $(CHECKED) -count=1 -timeout 25m -artifacts -outputdir $(CURDIR)/bin

.PHONY: help run build package release test test-all tools lint portable checked once processes histories simulated modules installed unit race integration bench fuzz jepsen simulate clean

help:
	@sed -n 's/^#  \( make\)/ \1/p' Makefile

run:
	@echo "building bin/larder; the first time, this takes some minutes"
	@$(MAKE) --no-print-directory build
	@mkdir -p data
	exec bin/larder server --dir ./data

build:
	$(GO) build -o bin/larder ./cmd/larder

package:
	GO="$(GO)" deploy/package.sh

release:
	GO="$(GO)" deploy/release.sh

# Tests on real processes wait much of their time, so two lines of them run side by side, and the simulator beside them.
test: tools
	@begun=$$(date +%s); $(MAKE) --no-print-directory checked lint once && $(MAKE) --no-print-directory -j3 processes histories simulated && \
	$(MAKE) --no-print-directory installed && echo "make test passed in $$(($$(date +%s) - begun)) s"

test-all: export LARDER_TEST_ALL = 1
test-all: tools lint portable unit modules installed race integration

# Debian packages that the tests use, and libraries for node in bin/node; does nothing when they are there.
tools:
	@.ci/tools

# Lint looks at the build that tests use, so that packages are compiled once. deploy/test is linted where it runs.
lint:
	@unformatted=$$(gofmt -l .); if [ -n "$$unformatted" ]; then echo "not gofmt'ed:"; echo "$$unformatted"; exit 1; fi
	$(GO) vet $(CHECKED) ./...
	$(GO) vet ./lock
	$(STATICCHECK); $$staticcheck $(CHECKED) ./... && $$staticcheck ./lock && cd client && $(GO) vet ./... && $$staticcheck ./...
	$(TEST) $(CHECKED) .

# It compiles for macOS.
portable:
	GOOS=darwin GOARCH=arm64 CGO_ENABLED=0 $(GO) vet ./...

# The server that tests start is built once. Without LARDER_PROGRAM each package of tests builds its own.
once processes histories modules installed integration: export LARDER_PROGRAM = $(CURDIR)/bin/lockorder/larder
once processes histories modules installed integration: checked

checked:
	$(GO) build $(CHECKED) -ldflags=-w -o bin/lockorder/ ./cmd/larder

# Each package once: those with concurrency under the race detector. server, cluster and the engine take too long for that here; test-all
# has them race. server's tests begin first, since they take longest. Many tests wait, so more packages and tests run at a time than there are
# processors. lint has run the root's tests.
once:
	@$(DETECTOR); $(IN_MEMORY); \
	raced=$$(echo "$(RACED)" | grep -vxE '$(CURDIR)/(server|cluster|engine(/.*)?)'); others=$$($(GO) list -f '{{.Dir}}' ./... | grep -v -e /integration -e '^$(CURDIR)$$' | grep -vxF "$$raced" | sort -r); \
	set -e; $(TEST) $(CHECKED) -p 4 -parallel 16 -timeout 20m $(CURDIR)/server $$(echo "$$others" | grep -vxF $(CURDIR)/server); \
	$(TEST) $(CHECKED) $$detector -p 4 -timeout 20m $$raced

# Servers as processes of their own, on the real disk.
processes:
	@$(IOREDIS); $(PROCESSES) -parallel 4 ./integration ./integration/nodes

# Short histories on servers with the race detector, and the Go client.
histories: modules
	@$(DETECTOR); $(GO) build $(CHECKED) $$detector -ldflags=-w -o bin/race-lockorder/ ./cmd/larder
	@LARDER_PROGRAM=$(CURDIR)/bin/race-lockorder/larder $(PROCESSES) ./integration/history

# Whole clusters in simulated time, and histories with a new seed; every command on values larger than memory.
simulated:
	@$(IN_MEMORY); $(PROCESSES) ./integration/simulation ./integration/bounds

# The Go client is a module of its own. A change of the server alone does not void Go's cached results of these two modules, so they are not
# used.
modules:
	cd client && $(TEST) -count=1 -timeout 15m ./...

# The Debian package, the chart, and the console in a browser are tried if something about them is new.
installed:
	@if [ "$$LARDER_TEST_ALL" != 1 ] && git diff --quiet HEAD~10 -- deploy server/console; then \
		echo "deploy/test is left out: deploy and server/console have not changed in the last ten commits"; \
	else \
		$(STATICCHECK); set -x; cd deploy/test && $(GO) vet ./... && $$staticcheck ./... && $(TEST) -count=1 -timeout 15m ./...; \
	fi

# The server's tests take longest, so they begin first.
unit:
	$(TEST) $(CHECKED) -timeout 20m $$($(GO) list ./... | grep -v -e /integration -e 'larder-db/larder$$' | sort -r)

race:
	@if [ -z "$$CI" ] && ! command -v $$($(GO) env CC) >/dev/null; then \
		echo "no C compiler: the race detector's run is left out"; \
	else \
		raced=$(RACED); set -ex; CGO_ENABLED=1 $(TEST) -race -timeout 25m $$raced; \
		CGO_ENABLED=1 $(GO) build -race -o bin/race/ ./cmd/larder; export LARDER_PROGRAM=$(CURDIR)/bin/race/larder; \
		LARDER_STEPS=10000 $(TEST) -count=1 -timeout 20m \
			-run 'KillUnderLoad|Random|ClientLibrary|Stops' ./integration; \
		$(TEST) -race -count=1 -timeout 20m -run 'HistoryOf' ./integration/history; \
	fi

integration:
	$(IOREDIS); $(PROCESSES) -timeout 90m ./integration/...

bench:
	$(GO) run ./benchmarks $(BENCH)

fuzz:
	@set -e; for package in $$($(GO) list ./...); do \
		targets=$$($(GO) test -list '^Fuzz' $$package); \
		for target in $$(echo "$$targets" | grep '^Fuzz' || true); do \
			echo "== $$package $$target"; \
			$(GO) test -run '^$$' -fuzz "^$$target\$$" -fuzztime $(T) $$package; \
		done; \
	done

# A history that went wrong is kept in bin/jepsen: operations, faults, and a picture of each key that has no order.
jepsen:
	LARDER_HISTORY_TIME=$(T) LARDER_HISTORY_SEED=$(SEED) LARDER_HISTORY_DIR=$(CURDIR)/bin/jepsen \
		$(GO) test -count=1 -timeout 0 -v -run '^TestLongHistory$$' ./integration/history

# Likewise in bin/simulate. Each processor runs a program of its own, since Go's scheduler needs a third less for one processor than for several.
# They have different seeds: the first one SEED, the others a billion more each.
simulate:
	@mkdir -p bin
	$(TEST) $(CHECKED) -c -o bin/simulate.test ./integration/simulation
	@$(IN_MEMORY); first=$(SEED); first=$${first:-$$(date +%s)}; programs=; failed=0; \
	for i in $$(seq 0 $$(($$(getconf _NPROCESSORS_ONLN) - 1))); do \
		GOMAXPROCS=1 LARDER_SIMULATION_TIME=$(T) LARDER_SIMULATION_SEED=$$((first + i * 1000000000)) LARDER_HISTORY_DIR=$(CURDIR)/bin/simulate \
			bin/simulate.test -test.run '^TestSimulate$$' -test.timeout 0 & programs="$$programs $$!"; \
	done; \
	for program in $$programs; do wait $$program || failed=1; done; exit $$failed

clean:
	rm -rf bin
