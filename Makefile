# Every target runs from the root of a fresh clone. The root is no module, so
# the modules come from go.work: a module that joins the workspace is tested,
# tidied and checked from then on, with nothing to add here.

SHELL       := bash
.SHELLFLAGS := -euo pipefail -c
MAKEFLAGS   += --no-print-directory
.DEFAULT_GOAL := help

GO        ?= go
MODULES   := $(shell $(GO) work edit -json | sed -n 's/.*"DiskPath": "\.\/\(.*\)".*/\1/p')
PUBLISHED := $(filter-out examples internal,$(MODULES))
# The backends with large drivers, which a build tag can leave out of distlock/all.
LARGE     := $(patsubst distlock/all/%_off.go,%,$(wildcard distlock/all/*_off.go))
CACHE     := $(CURDIR)/.cache
TESTENV   := $(CACHE)/testenv
LINT      := $(CACHE)/golangci-lint
PIN       := $(CACHE)/pin
TYPECHECK := $(CACHE)/typecheck

# Tools that few targets need are built on demand, at these versions.
VULNCHECK := golang.org/x/vuln/cmd/govulncheck@v1.9.0
APIDIFF   := golang.org/x/exp/cmd/apidiff@v0.0.0-20261014143641-f0251eb4aa3e

# Where the library must build: what people run, plus 386 for its 32-bit words.
PLATFORMS ?= windows/amd64 darwin/arm64 freebsd/amd64 linux/arm64 linux/386

# What qemu emulates: another word size, another byte order, another memory model.
EMULATED  := arm64 386 s390x

# A process with the race detector sleeps for a second before it exits, to catch late
# races, and the tests start hundreds. 50 ms is enough.
export GORACE := atexit_sleep_ms=50 $(GORACE)

# The tests and checks share one set of compiler flags, so that everything is compiled once, for
# all clones of the repository. No debugger reads the result, and modules of others, which take
# nearly twice as long with inlining, go without. Ours and the standard library are optimised as
# they are for users. With a higher GOGC, the compiler and the tests need a seventh less CPU time.
# Benchmarks keep the defaults.
TESTING := test test-suites test-programs test-race test-nightly test-compile test-long check lint standalone fuzz schedules defects model year packaging
COMPILE := -trimpath '-gcflags=all=-dwarf=false -l' -gcflags=std=-dwarf=false -gcflags=github.com/distlock/distlock-go/...=-dwarf=false
$(TESTING): export GOGC ?= 300
$(TESTING): export GOFLAGS = $(strip $(USERFLAGS) $(if $(findstring -dwarf=false,$(USERFLAGS)),,$(COMPILE)) $(TAGS))
USERFLAGS := $(shell $(GO) env GOFLAGS)

# The Docker client would be half of all code to compile, so the test environment includes
# it only if a daemon replies, or an image is named.
ifneq ($(strip $(foreach image,$(filter DISTLOCK_%_IMAGE,$(.VARIABLES)),$($(image)))$(shell docker version >/dev/null 2>&1 && echo docker)),)
USERFLAGS += -tags=containers
export GOFLAGS := $(strip $(USERFLAGS))
endif

# What to test, and how: make test PKG=./file/... TESTFLAGS='-run Token -count 20'
PKG       ?=
TESTFLAGS ?=
# With PKG, the servers to start, as for testenv -need.
NEED      ?= auto
BENCHTIME ?= 1s

# What to torture, and how long: make torture BACKEND=redis FOR=10m
torture: BACKEND ?= file postgres redis redis-sentinel redis-cluster redlock sqldb sqldb-postgres sqldb-sqlite

# make torture takes the LARGE backends only if BACKEND names them. They have slower fault rates, because
# their leases must outlast an election.
TORTURE_TAGS = sqlite alldrivers $(foreach b,$(LARGE),$(if $(filter $(b),$(BACKEND)),$(b),no$(b)))

# Which fuzz targets to run: make fuzz FUZZ='Keys|Names' BUT=Seal FOR=1000000x
FUZZ      ?=
BUT       ?=

.PHONY: help
help: ## Show this help
	@awk -F ':.*## ' '/^[a-z][a-z0-9-]*:.*## / {printf "  make %-14s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

# --- Tests -------------------------------------------------------------------

# Leases expire if a server or a test waits too long for a CPU. So the shared servers have a
# higher priority than the tests, and the tests a higher one than the compiler.
GOTEST := nice -n 4 $(GO) test -toolexec 'nice -n 6'

# The name of a test says which target runs it:
#
#	test          TestPromise…, TestReadme… and Test…Conformance
#	test-suites   TestConformance…, with the name of a backend
#	test-nightly  TestNightly…; but defects has TestNightlyDefects…
#
# Its package says so for all others: test-programs has those of PROGRAMS, model and packaging
# have one package each, and test-race has the rest.
QUICK    := ^Test(Promise|Readme|[A-Za-z]*Conformance$$)
SUITES   := ^TestConformance[A-Z]
NIGHTLY  := ^TestNightly
DEFECTS  := ^TestNightlyDefects
NAMED    := $(QUICK)|$(SUITES)|$(NIGHTLY)

# These test other processes or the repository, where the race detector would see only the test.
PROGRAMS := ^internal/(bench|tools|verify/(mutants|torture)|integration/(example|tool|upgrade)test)
APART    := ^internal/(verify/redlockmodel|tools/packaging)

# having lists the packages that have a test for which an awk condition holds. In the condition,
# name is that of the test, and dir is the package.
having = $$(grep -roE --include='*_test.go' '^func (Test|Fuzz|Example)\w*' $(MODULES) | \
	awk -F '/[^/]*:func ' '{dir = $$1; name = $$2} name != "TestMain" && $(1) {print "./" dir}' | sort -u)

.PHONY: test
ifeq ($(PKG),)
# No race detector, and none of the large drivers: see distlock/all. Of two -tags, the
# last one counts. The suites that wait for leases start first, and others run in the meantime.
comma := ,
test: TAGS = -tags=$(subst $() ,,$(LARGE:%=no%$(comma)))nosqlite$(if $(findstring containers,$(USERFLAGS)),$(comma)containers)
test: testenv ## Prove what README.md promises on files, PostgreSQL and Redis, against real servers
	@echo "testing files, PostgreSQL, a table in it, Redis and RedLock; the first result takes about a minute"
	@$(TESTENV) -need postgres,redis -- $(GOTEST) -count=1 -vet=off -p 6 -parallel 4 -timeout 10m -run '$(QUICK)' -skip '$(NIGHTLY)' $(TESTFLAGS) \
		./redis ./distlock $(call having,name ~ "$(QUICK)" && name !~ "$(NIGHTLY)")
	@echo "left to .ci/run: Redis Cluster and Sentinel, MariaDB, SQLite, $(LARGE:%=%,) the examples, unit and integration tests"
	@echo "left to make test-long: other settings, searches, planted defects, long fault tests, packaging and other systems"
else
test: testenv
	$(TESTENV) -need $(NEED) -- $(GOTEST) -race -timeout 30m -skip '$(NIGHTLY)' $(TESTFLAGS) $(PKG)
endif

# The servers of MongoDB and Kubernetes need a processor each, or a release misses its limit of 5 s.
# So one of them runs first, and the other last.
KUBERNETES := internal/integration/kubernetestest

.PHONY: test-suites
test-suites: testenv ## Run the conformance suite on the backends that make test leaves out (TESTFLAGS=)
	@$(TESTENV) -- $(GOTEST) -count=1 -vet=off -p 3 -timeout 20m -run '$(SUITES)' $(TESTFLAGS) \
		./mongodb $(call having,name ~ "$(SUITES)" && dir != "$(KUBERNETES)") ./$(KUBERNETES)

.PHONY: test-programs
test-programs: testenv ## Test the tool on servers, upgrades, the examples, kills, the docs and the repository's tools (TESTFLAGS=)
	@$(TESTENV) -- $(GOTEST) -count=1 -vet=off -p 3 -timeout 20m -skip '$(NAMED)' $(TESTFLAGS) \
		./internal/integration/upgradetest $(call having,dir ~ "$(PROGRAMS)" && dir !~ "$(APART)" && name !~ "$(NAMED)")

# The slowest packages start first, so that the run does not end with one package on idle CPUs.
LONGEST := $(addprefix ./internal/integration/,postgrestest redlocktest redistest mongodbtest sqldbtest kubernetestest)

.PHONY: test-race
test-race: testenv ## Run the unit and integration tests with the race detector (TESTFLAGS=)
	@$(TESTENV) -- $(GOTEST) -race -count=1 -vet=off -p 3 -timeout 30m -skip '$(NAMED)' $(TESTFLAGS) \
		$(LONGEST) $(call having,dir !~ "$(PROGRAMS)|$(APART)" && name !~ "$(NAMED)")

.PHONY: test-compile
test-compile: ## Compile what test-race needs, on all processors
	@$(GO) list -race -deps -test -export work >/dev/null

.PHONY: test-nightly
test-nightly: testenv ## Run the whole suite in every setting, and the other tests named TestNightly, with the race detector (PKG=, TESTFLAGS=)
	@$(TESTENV) -need $(NEED) -- $(GOTEST) -race -count=1 -vet=off -p 3 -timeout 60m -run '$(NIGHTLY)' -skip '$(DEFECTS)' $(TESTFLAGS) \
		$(or $(PKG),$(call having,name ~ "$(NIGHTLY)" && name !~ "$(DEFECTS)"))

# The parts of make test-long. Each runs, whatever the others have found. The schedules have new
# seeds each day, so the nightly runs add up to one search. packaging uses the Wine and qemu that the
# parts before it have installed.
LONG ?= test-nightly defects model schedules year mutants fuzz torture-long apidiff cross test-windows test-qemu packaging

.PHONY: test-long
test-long: export SCHEDULES ?= 5000
test-long: export SEED ?= $(shell date -u +%y%j000)
test-long: ## Run all that .ci/run leaves out: searches, planted defects, other settings and systems, long fault tests (LONG=)
	@bad=0 table=''; \
	for part in $(LONG); do \
		printf '\n== make %s\n' $$part; \
		since=$$SECONDS result=passed; \
		$(MAKE) $$part || result=FAILED bad=1; \
		table+=$$(printf '%6d s  %s  %s' $$((SECONDS - since)) $$result $$part)$$'\n'; \
	done; \
	printf '\n%s%6d s  in all\n' "$$table" $$SECONDS; \
	exit $$bad

.PHONY: defects
defects: testenv ## Plant defects into backends, and fail unless the suite, the schedules and the torture find them
	@$(TESTENV) -need postgres -- $(GOTEST) -count=1 -vet=off -p 1 -timeout 40m -run '$(DEFECTS)' $(TESTFLAGS) $(call having,name ~ "$(DEFECTS)")

.PHONY: year
year: ## Run the jobs that are due every 15 minutes and every hour through the whole simulated year
	$(GO) test -count=1 -timeout 40m -run 'TestPromiseOfAYearOfJobs/././(15m|hourly)' ./internal/integration/jobtest -args -year

.PHONY: test-local
test-local: ## Run the tests that need no server, on whatever system this is
	$(GO) test -race -timeout 30m -skip '$(NIGHTLY)' $(TESTFLAGS) $(addprefix ./,$(addsuffix /...,$(filter core file distlock distlock/cmd/distlock,$(MODULES))))

.PHONY: matrix
matrix: matrix-postgres matrix-redis ## Run the tests of postgres and redis with every available server version

.PHONY: matrix-mongodb
matrix-mongodb: testenv ## Run the MongoDB tests against MongoDB 6.0, or other versions from conda-forge (VERSIONS="6.0 7.0", TESTFLAGS=)
	VERSIONS="$(VERSIONS)" TESTFLAGS="$(TESTFLAGS)" bash internal/platforms/matrix/mongodb.sh

.PHONY: matrix-postgres
matrix-postgres: ## Run the PostgreSQL tests against PostgreSQL 13 to 18 (VERSIONS="13 18", TESTFLAGS=)
	VERSIONS="$(VERSIONS)" TESTFLAGS="$(TESTFLAGS)" bash internal/platforms/matrix/postgres.sh

.PHONY: matrix-redis
matrix-redis: testenv ## Run the tests that talk to Redis with each Redis and Valkey that Debian has, and print a table (about an hour)
	@internal/platforms/matrix/redis.sh

.PHONY: bench
bench: testenv ## Run the benchmarks against real servers (PKG=, BENCHTIME=)
	$(TESTENV) -- $(GO) test -run '^$$' -bench . -benchmem -benchtime $(BENCHTIME) -timeout 30m $(TESTFLAGS) $(or $(PKG),work)

.PHONY: fuzz
fuzz: FOR ?= 10s
fuzz: testenv ## Run the fuzz targets, each FOR a time or a number of executions, such as 1m or '1000000x Scripts=4000x' (FOR=, FUZZ=, BUT=)
	@$(TESTENV) -need redis -- bash internal/verify/fuzz/run.sh '$(FOR)' '$(FUZZ)' '$(BUT)'

.PHONY: mutants
mutants: ## Plant defects into the engine, one at a time, and fail if the tests do not notice one (25 minutes)
	$(GO) run ./internal/verify/mutants/cmd/mutants -dir core -equivalent internal/verify/mutants/equivalent.txt -judges '. ./memory' -skip 'Conformance|Suite' $(MUTANTFLAGS) \
		./driver ./internal/lease ./internal/queue

.PHONY: chart
chart: ## Compare every backend with other libraries, and write docs/benchmarks.md and .svg (5 minutes, on an idle machine; BACKEND=)
	@$(GO) build -tags=alldrivers -o $(CACHE)/compare ./internal/bench/cmd/compare
	$(CACHE)/compare -backend '$(BACKEND)' -write .

.PHONY: picture
picture: testenv ## Record three hosts that share one job, and draw docs/three-hosts.svg for the README
	@$(GO) build -o $(CACHE)/distlock ./distlock/cmd/distlock
	$(TESTENV) -need redis -- $(GO) run ./internal/tools/docs/cmd/picture $(CACHE)/distlock docs/three-hosts.svg

.PHONY: screenshot
screenshot: testenv ## Run some jobs on Redis, and let Chromium take docs/status-page.png for the README
	@$(GO) build -o $(CACHE)/distlock ./distlock/cmd/distlock
	$(TESTENV) -need redis -- $(GO) run ./internal/tools/docs/cmd/screenshot $(CACHE)/distlock docs/status-page.png

.PHONY: torture
torture: FOR ?= 1m
torture: ## Kill and pause processes and servers under load, and check that no handle claims a lock it does not have (BACKEND=, FOR=)
	@$(GO) build -tags='$(TORTURE_TAGS)' -o $(CACHE)/torture ./internal/verify/torture/cmd/torture
	@for b in $(BACKEND); do $(CACHE)/torture -backend $$b -for $(FOR) -times; done

.PHONY: torture-long
torture-long: BACKEND ?= file postgres redis redis-sentinel redis-cluster redlock sqldb sqldb-postgres sqldb-sqlite $(LARGE)
torture-long: KILLS ?= 200
torture-long: ## Torture each backend until KILLS processes were killed, half of them while holding, and others were paused and cut off (BACKEND=, KILLS=)
	@$(GO) build -tags='$(TORTURE_TAGS)' -o $(CACHE)/torture ./internal/verify/torture/cmd/torture
	@bad=0; \
	run() { $(CACHE)/torture -for 30m -write '$(PAGE)' -backend "$$@" || bad=1; }; \
	for b in $(filter-out $(LARGE),$(BACKEND)); do run $$b -kills $(KILLS) -stops $$(($(KILLS) / 10)) -sessions $$(($(KILLS) / 20)) -kill 40ms -stop 400ms -harm 500ms; done; \
	for b in $(filter $(LARGE),$(BACKEND)); do run $$b -kills $(KILLS) -stops $$(($(KILLS) / 40)); done; \
	for b in $(filter redis redlock,$(BACKEND)); do run $$b -stops $$(($(KILLS) / 10)) -kill 0 -stop 100ms -harm 0 -cut 0; done; \
	exit $$bad

.PHONY: evidence
evidence: ## Run torture-long with 1,000 kills on each backend, and write the table in docs/guarantees.md (35 minutes, on an idle machine; BACKEND=)
	@$(MAKE) torture-long KILLS=1000 PAGE=docs/guarantees.md

.PHONY: scale
scale: ## Measure many processes, holds and waiters on every backend, and write docs/scale.md (6 minutes, on an idle machine; BACKEND=)
	@$(GO) build -tags=alldrivers -o $(CACHE)/scale ./internal/bench/cmd/scale
	$(CACHE)/scale -backend '$(BACKEND)' -write .

.PHONY: test-windows
test-windows: ## Run the tests of core, file and the tool as Windows programs under Wine
	bash internal/platforms/wine/test.sh core file distlock/cmd/distlock

.PHONY: test-qemu
test-qemu: ## Run the tests of core, file and the keys of the servers on arm64, 386 and s390x, emulated by qemu
	bash internal/platforms/qemu/test.sh "$(EMULATED)" ./core/... ./file/...
	TESTFLAGS='-run Key $(TESTFLAGS)' bash internal/platforms/qemu/test.sh "$(EMULATED)" ./redis ./postgres

.PHONY: platforms
platforms: cross test-windows test-qemu ## Everything about other systems and processors: builds, Windows under Wine, three processors under qemu

.PHONY: testenv
testenv:
	@$(GO) build -ldflags=-w -o $(TESTENV) ./internal/testenv/cmd/testenv

# --- Checks ------------------------------------------------------------------

# lint includes go vet. With make -j2 -O the CPUs are never idle.
.PHONY: check
check: pin-check fmt-check lint tidy-check standalone cross ## Check format, lint, tidiness, and types without the workspace and for other systems

.PHONY: fmt-check
fmt-check: ## Fail if a file is not formatted by gofmt
	@out=$$(gofmt -l -s $(MODULES)); if [ -n "$$out" ]; then echo "not formatted by gofmt -s:"; echo "$$out"; exit 1; fi
	@echo "gofmt: clean"

.PHONY: vet
vet: ## go vet over the workspace
	$(GO) vet work

# The linter makes the go command compile what a module imports. With COMPILED=-race it
# reuses what was compiled for test-race. Code for other systems never runs, and is not
# optimised. All modules are linted in one run, because the linter's cache of imports is
# per go.mod.
.PHONY: lint
lint: install-tools ## golangci-lint over every module, and over the Windows and macOS files
	@bad=0; \
	run() { echo "golangci-lint for $$($(GO) env GOOS)"; GOFLAGS="$$($(GO) env GOFLAGS) $$1" $(LINT) run --timeout 0 "$${@:2}" || bad=1; }; \
	run '$(COMPILED)' $(MODULES:%=./%/...); \
	for os in windows darwin; do CGO_ENABLED=0 GOOS=$$os run "'-gcflags=all=-N -l -dwarf=false'" ./core/... ./file/... ./distlock/cmd/distlock/...; done; \
	exit $$bad

.PHONY: tidy
tidy: pin-tool ## Tidy every module
	@for m in $(MODULES); do echo "tidy $$m"; (cd $$m && $(PIN) $(GO) mod tidy); done
	@cd internal/tools/lint && GOWORK=off $(GO) mod tidy

.PHONY: tidy-check
tidy-check: pin-tool ## Fail if go mod tidy would change a go.mod or go.sum
	@for m in $(MODULES); do echo "tidy check $$m"; (cd $$m && $(PIN) $(GO) mod tidy -diff); done

.PHONY: pin
pin: pin-tool ## Require the modules at the last commit, so that each can be fetched by its import path
	@$(PIN)

.PHONY: pin-check
pin-check: pin-tool ## Fail if a module has changed since the commit at which the others require it
	@$(PIN) -check

# The tool's own module may require what no commit has yet, so it is built without
# the workspace, and needs no other module of ours.
.PHONY: pin-tool
pin-tool:
	@cd internal && GOWORK=off $(GO) build -o $(PIN) ./tools/release/cmd/pin

.PHONY: standalone
standalone: pin-tool ## Check that each published module, and its tests, compile without the workspace
	@for m in $(PUBLISHED); do echo "standalone $$m"; (cd $$m && $(PIN) $(GO) list -export -test ./... >/dev/null); done

.PHONY: cross
cross: typecheck-tool ## Check that the published modules, and their tests, would compile for the other platforms
	@$(TYPECHECK) -for "$(PLATFORMS)" $(addprefix ./,$(addsuffix /...,$(PUBLISHED)))

.PHONY: typecheck-tool
typecheck-tool:
	@$(GO) build -o $(TYPECHECK) ./internal/tools/typecheck/cmd/typecheck

.PHONY: model
model: ## Search all states of a small RedLock for violations, with each rule and without
	$(GO) test -count=1 -timeout 40m ./internal/verify/redlockmodel

.PHONY: vulncheck
vulncheck: ## Look for known vulnerabilities in what the published modules call (needs the network)
	@GOBIN=$(CACHE) $(GO) install $(VULNCHECK) || { echo "vulncheck: govulncheck could not be had; nothing was checked"; exit 1; }
	@for m in $(PUBLISHED); do echo "vulncheck $$m"; out=$$(cd $$m && $(CACHE)/govulncheck ./... 2>&1) || { echo "$$out"; \
		case $$out in *"fetching vulnerabilities"*) echo "vulncheck: the Go vulnerability database cannot be reached from here; nothing was checked";; esac; \
		exit 1; }; done
	@echo "vulncheck: clean"

.PHONY: apidiff
apidiff: ## Fail if an exported name changed incompatibly since the last release
	@GOBIN=$(CACHE) $(GO) install $(APIDIFF) || { echo "apidiff: the tool could not be installed; nothing was compared"; exit 1; }
	@bash internal/tools/release/apidiff.sh $(CACHE)/apidiff $(PUBLISHED)

.PHONY: packaging
packaging: testenv ## Make releases in a temporary clone, and use them as an outside user would
	$(TESTENV) -need postgres,redis -- $(GO) test -count=1 -timeout 2h $(TESTFLAGS) ./internal/tools/packaging

# --- Release -----------------------------------------------------------------

# CONTRIBUTING.md says how a release is made; none of these pushes anything.
.PHONY: release
release: ## Print what a release would do (VERSION=v0.2.0); YES=1 makes its commit and tags here
	$(GO) run ./internal/tools/release/cmd/release -version "$(VERSION)" $(if $(YES),-yes)

.PHONY: release-verify
release-verify: ## Fail unless the tags of a release all exist and are correct (VERSION=)
	@$(GO) run ./internal/tools/release/cmd/release -version "$(VERSION)" -verify

.PHONY: release-notes
release-notes: ## Print what the changelog says of a release (VERSION=)
	@$(GO) run ./internal/tools/release/cmd/release -version "$(VERSION)" -notes

.PHONY: dist
dist: ## Build the binaries of a release, with archives and checksums, into dist (VERSION=; a snapshot without it)
	@bash internal/tools/release/dist.sh binaries $(VERSION)

.PHONY: image
image: ## Build the image of the binaries in dist, as an OCI archive there (on Linux)
	@bash internal/tools/release/dist.sh image

.PHONY: schedules
schedules: ## Run 15000 seeded schedules of faults for each primitive, in virtual time, and check their histories (SCHEDULES=, SEED=)
	$(GO) test -count=1 -timeout 60m -run '^TestSchedules$$' ./internal/verify/schedules -args $(if $(SCHEDULES),-schedules $(SCHEDULES)) $(if $(SEED),-seed $(SEED))

# --- Tools -------------------------------------------------------------------

.PHONY: install-tools
install-tools: $(LINT) ## Build the pinned linter into .cache (once, about two minutes)

$(LINT): internal/tools/lint/go.mod internal/tools/lint/go.sum
	@echo "building golangci-lint"
	@cd internal/tools/lint && GOWORK=off $(GO) build -trimpath -ldflags=-w -o $@ github.com/golangci/golangci-lint/v2/cmd/golangci-lint

.PHONY: clean
clean: ## Remove what the targets built
	rm -rf $(CACHE) dist
