# The root is no module: the modules come from go.work. CONTRIBUTING.md explains the commands.

SHELL       := bash
.SHELLFLAGS := -euo pipefail -c
# No target is a file. The go command knows what is up to date.
MAKEFLAGS   += --no-print-directory --always-make

MODULES   := $(shell go work edit -json | sed -n 's/.*"DiskPath": "\(.*\)".*/\1/p')
PUBLISHED := $(filter-out ./examples ./internal,$(MODULES))
LIBRARIES := $(filter-out distlock/cmd/distlock,$(PUBLISHED:./%=%))
PORTABLE  := core file distlock/cmd/distlock
# Build tags can leave the large drivers out.
LARGE     := $(patsubst distlock/all/%_off_gen.go,%,$(wildcard distlock/all/*_off_gen.go))
CACHE     := $(CURDIR)/.cache

# The Docker client would be half of all code to compile, so it needs a daemon or a named image.
DOCKER := $(strip $(foreach v,$(filter DISTLOCK_%_IMAGE,$(.VARIABLES)),$($v))$(shell docker version >/dev/null 2>&1 && echo yes))
FLAGS  := $(shell go env GOFLAGS) $(if $(DOCKER),-tags=containers)
export GOFLAGS := $(FLAGS)
# By default, each process with the race detector sleeps for a second at its exit.
export GORACE := atexit_sleep_ms=50 $(GORACE)

# Tests and checks share one quick build: no debug information, and no inlining in modules of others.
TESTING := test test-suites test-programs test-otherunix test-race test-nightly test-compile test-long check lint apidiff pin-check fuzz schedules defects model year oldest packaging
COMPILE := -trimpath '-gcflags=all=-dwarf=false -l' -gcflags=std=-dwarf=false -gcflags=github.com/distlock/distlock-go/...=-dwarf=false
$(TESTING): export GOGC ?= 300
$(TESTING): export GOFLAGS = $(FLAGS) $(COMPILE) $(TAGS)

help:
	@sed -n 's/^\([a-z% -]*\):.*## /\1|/p' Makefile | awk -F '|' '{printf "  %-19s %s\n", $$1, $$2}'

generate: ## Write the files that follow from the catalog of backends
	@go run ./distlock/internal/catalog/generate

# --- Tests. A test's name decides which target runs it, or else its package does.

QUICK    := Test(Promise|Readme|[A-Za-z]*Conformance\b)
SUITES   := TestConformance[A-Z]
NAMED    := $(QUICK)|$(SUITES)|TestNightly
INTEG    := ./internal/integration
# These test other processes, which the race detector would not see.
PROGRAMS := ./internal/bench/% ./internal/tools/% ./internal/verify/mutants/% ./internal/verify/torture/% $(foreach p,example flock switch tool upgrade,$(INTEG)/$ptest/%)
PACKAGES  = $(call having,(Test|Fuzz|Example),$(NAMED)|TestMain\b)

# having lists the packages with a test that matches $1 and not $2, so that no others are linked.
having = $(sort $(dir $(shell grep -rE --include='*_test.go' --exclude-dir=testdata '^func $1' $(MODULES) $(if $2,| grep -vE ':func ($2)') | cut -d: -f1)))

# So that no lease expires, servers get the CPU before tests, and tests before the compiler.
# The slowest packages are named first.
NEED    ?= auto
GOTEST   = $(SERVERS) $(NICETEST)
SERVERS  = $(CACHE)/testenv -need $(NEED) --
NICETEST = nice -n 4 go test -toolexec 'nice -n 6' -count=1 -vet=off -p 3 -timeout 30m

testenv:
	@go build -ldflags=-w -o $(CACHE)/ ./internal/testenv/cmd/testenv

ifeq ($(PKG),)
comma := ,
test: TAGS = -tags=$(subst $() ,$(comma),$(strip $(LARGE:%=no%) nosqlite $(if $(DOCKER),containers)))
test: NEED = postgres,redis
test: testenv ## The README's promises, on real servers; or all tests of PKG= (NEED=, TESTFLAGS=)
	@echo "testing files, PostgreSQL, a table in it, Redis and RedLock; the first result takes about a minute"
	@$(GOTEST) -p 6 -parallel 4 -timeout 10m -run '^$(QUICK)' $(TESTFLAGS) ./redis ./distlock $(call having,$(QUICK),TestNightly)
	@echo "left to .ci/run and make test-long: the other backends, and unit, integration and long tests"
else
test: testenv
	$(GOTEST) -race $(TESTFLAGS) $(PKG)
endif

# MongoDB and Kubernetes need a CPU each, so one runs first and the other last.
test-suites: testenv ## The conformance suite on the other backends
	@$(GOTEST) -run '^$(SUITES)' $(TESTFLAGS) ./mongodb $(call having,$(SUITES),TestConformanceKubernetes) $(INTEG)/kubernetestest

test-programs: testenv ## The tool, upgrades, examples, kills and docs
	@$(GOTEST) -skip '^($(NAMED))' $(TESTFLAGS) $(INTEG)/upgradetest $(filter $(PROGRAMS),$(PACKAGES))

test-otherunix: TAGS = -tags=otherunix
test-otherunix: ## The tool, finding processes as on macOS and the BSDs
	@$(NICETEST) -skip '^($(NAMED))' $(TESTFLAGS) ./distlock/cmd/distlock ./distlock/cmd/distlock/internal/child

test-race: testenv ## Unit and integration tests
	@$(GOTEST) -race -skip '^($(NAMED))' $(TESTFLAGS) $(foreach p,postgres redlock redis mongodb sqldb kubernetes,$(INTEG)/$ptest) $(filter-out $(PROGRAMS),$(PACKAGES))

test-compile:
	@go list -race -deps -test -export work >/dev/null

test-local: ## Tests that need no server
	go test -race -timeout 30m $(TESTFLAGS) $(PORTABLE:%=./%/...) ./distlock/...

# --- Long tests. packaging needs the Wine and qemu of earlier parts. Each day has new seeds.

LONG ?= test-nightly oldest defects model schedules year mutants fuzz torture-long apidiff cross test-windows test-qemu packaging

test-long: export SCHEDULES ?= 5000
test-long: export SEED ?= $(shell date -u +%y%j000)
test-nightly defects model packaging test-windows matrix-postgres matrix-redis matrix-mongodb: export DISTLOCK_TEST_NIGHTLY = $(or $(SEED),1)
test-long: ## All that .ci/run leaves out, or the parts in LONG=
	@for part in $(LONG); do \
		echo "== make $$part"; SECONDS=0 result=passed; \
		$(MAKE) $$part || result=FAILED; table+=("$$result $$part, $$SECONDS s"); \
	done; \
	printf '%s\n' "$${table[@]}"; [[ $${table[*]} != *FAILED* ]]

# The failovers have dozens of servers, each of which must accept a login within 4 s. So no other package runs beside them.
# The same holds for a thousand commands at once: each has a session, to which Linux gives as much CPU as to all other tests together.
NIGHTLY   = $(GOTEST) -race -timeout 1h -run ^TestNightly -skip '^TestNightlyDefects$(if $(PKG),,|^$(THOUSAND))' $(TESTFLAGS)
FAILOVERS = $(INTEG)/failovertest/ $(INTEG)/haproxytest/
THOUSAND  = TestNightlyRunnersOfAThousandLines

test-nightly: NEED = auto,long
test-nightly: testenv ## The suite in every setting, and other slow tests (PKG=)
	bad=0; \
	$(if $(PKG),,$(NIGHTLY) -p 1 $(FAILOVERS) || bad=1;) \
	$(if $(PKG),,$(GOTEST) -race -run ^$(THOUSAND) $(TESTFLAGS) $(INTEG)/tooltest/ || bad=1;) \
	$(if $(PKG),,$(GOTEST) -tags=alldrivers -run FirstLock $(TESTFLAGS) ./internal/bench/compare || bad=1;) \
	$(NIGHTLY) $(or $(PKG),$(filter-out $(FAILOVERS) %/redlockmodel/ %/packaging/,$(call having,TestNightly,TestNightlyDefects))) || bad=1; \
	exit $$bad

# core and sqldb have no dependencies. The suite of Kubernetes needs a server from internal.
OLDEST ?= $(filter-out core sqldb,$(LIBRARIES)) kubernetes:internal/integration/kubernetestest

oldest: testenv ## Test the libraries on the versions in their own go.mod (OLDEST=)
	@$(SERVERS) bash internal/platforms/oldest.sh '$(OLDEST)' $(NICETEST) $(TESTFLAGS)

defects: NEED = postgres
defects: testenv ## Plant defects into backends
	$(GOTEST) -p 1 -timeout 40m -run ^TestNightlyDefects $(TESTFLAGS) $(call having,TestNightlyDefects)

mutants: ## Plant defects into the engine
	go run ./internal/verify/mutants/cmd/mutants -dir core -equivalent internal/verify/mutants/equivalent.txt -judges '. ./memory' -skip 'Conformance|Suite|^TestPartitions' $(MUTANTFLAGS) ./driver ./internal/lease ./internal/queue

model: ## Search all states of a small RedLock
	go test -count=1 -timeout 40m ./internal/verify/redlockmodel

schedules: ## Seeded faults in virtual time (SCHEDULES=, SEED=)
	go test -count=1 -timeout 1h -run '^TestSchedules$$' ./internal/verify/schedules -args $(SCHEDULES:%=-schedules %) $(SEED:%=-seed %)

year: ## Frequent jobs, and deployments of a crontab, through a simulated year
	go test -count=1 -timeout 40m -run 'TestPromiseOfAYearOfJobs/././(15m|hourly)' $(INTEG)/jobtest -args -year
	go test -count=1 -timeout 1h -run TestAlertsAreTrueThroughDeployments ./distlock/cmd/distlock/internal/runner -args -days 365 $(SEED:%=-seed %)

fuzz: testenv ## Fuzz targets (FOR=1m, FUZZ=, BUT=)
	$(CACHE)/testenv -need redis -- bash internal/verify/fuzz/run.sh '$(or $(FOR),10s)' '$(FUZZ)' '$(BUT)'

packaging: NEED = postgres,redis
packaging: testenv ## Make a release in a clone, and use it
	$(GOTEST) -timeout 2h $(TESTFLAGS) ./internal/tools/packaging

test-windows: ## Tests under Wine
	bash internal/platforms/wine/test.sh $(PORTABLE) internal/integration/flocktest

test-qemu: ## Tests on emulated processors
	bash internal/platforms/qemu/test.sh 'arm64 386 s390x' ./core/... ./file/...
	TESTFLAGS='-run Key $(TESTFLAGS)' bash internal/platforms/qemu/test.sh 'arm64 386 s390x' ./redis/internal/script ./postgres

matrix-%: testenv ## Other versions of postgres, redis or mongodb (VERSIONS=)
	bash internal/platforms/matrix/$*.sh

# --- Fault tests

SMALL  := file postgres redis redis-sentinel redis-cluster redlock sqldb sqldb-postgres sqldb-sqlite
TORTURE = go build -tags='sqlite alldrivers $(foreach b,$(LARGE),$(or $(filter $b,$(BACKEND)),no$b))' -o $(CACHE)/ ./internal/verify/torture/cmd/torture && $(CACHE)/torture

torture: ## Kill and pause processes and servers under load (BACKEND=, FOR=1m)
	$(TORTURE) -backend '$(or $(BACKEND),$(SMALL))' -for $(or $(FOR),1m)

torture-long: BACKEND ?= $(SMALL) $(LARGE)
torture-long: ## The same until KILLS= processes were killed (BACKEND=)
	$(TORTURE) -backend '$(BACKEND)' -long -kills $(or $(KILLS),200) -write '$(PAGE)'

# --- Generated docs. They need an idle machine.

evidence: ## Write the table in docs/guarantees.md (BACKEND=)
	@$(MAKE) torture-long KILLS=1000 PAGE=docs/guarantees.md

chart scale: ## Write docs/benchmarks.md or docs/scale.md (BACKEND=)
	go build -tags=alldrivers -o $(CACHE)/$@ ./internal/bench/cmd/$(@:chart=compare)
	$(CACHE)/$@ -backend '$(BACKEND)' -write .

picture screenshot: testenv ## Record the README's pictures
	go build -o $(CACHE)/ ./distlock/cmd/distlock
	$(CACHE)/testenv -need redis -- go run ./internal/tools/docs/cmd/$@ $(CACHE)/distlock docs/$(if $(@:picture=),status-page.png,three-hosts.svg)

# --- Checks

PLATFORMS ?= windows/amd64 darwin/arm64 freebsd/amd64 linux/arm64 linux/386

check: RELEASES = -newest
check: lint cross apidiff ## lint, cross, and apidiff for the newest release

# COMPILED=-race reuses the build of test-race. Code for other systems needs no optimising.
lint: ## gofmt and golangci-lint, also for Windows and macOS
	gofmt -d -s $(MODULES)
	GOWORK=off go -C internal/tools/lint build -ldflags=-w -o $(CACHE)/ tool
	@bad=0; \
	GOFLAGS+=' $(COMPILED)' $(CACHE)/golangci-lint run $(MODULES:=/...) || bad=1; \
	for os in windows darwin; do CGO_ENABLED=0 GOOS=$$os GOFLAGS+=" '-gcflags=all=-N -l -dwarf=false'" $(CACHE)/golangci-lint run $(PORTABLE:%=./%/...) || bad=1; done; \
	exit $$bad

cross: ## Check the types for other PLATFORMS=
	@go run ./internal/tools/typecheck/cmd/typecheck -for '$(PLATFORMS)' $(PUBLISHED:=/...)

apidiff: ## Compare the API with that of each release
	@go run ./internal/tools/apidiff $(RELEASES)

vulncheck: ## Look for known vulnerabilities
	go run golang.org/x/vuln/cmd/govulncheck@v1.9.0 $(PUBLISHED:=/...)

# --- For main and releases. Nothing here pushes.

# Wrong pins can break the workspace, so their tool is built without it.
PIN := GOWORK=off go -C internal build -o $(CACHE)/ ./tools/release/cmd/pin && $(CACHE)/pin

pin: ## Require the modules at the last commit, tidy them, and commit
	@$(PIN)

# Tidying resolves every import. Compiling the old drivers would take minutes, and is left to oldest.
pin-check: ## Check the pins, and each module without the workspace
	@$(PIN) -check
	@for m in $(MODULES); do echo "tidy $$m"; $(CACHE)/pin go -C $$m mod tidy -diff; done
	@go build -ldflags=-w -o $(CACHE)/ ./internal/tools/typecheck/cmd/typecheck
	@for m in postgres redis distlock; do echo "types $$m"; (cd $$m && $(CACHE)/pin $(CACHE)/typecheck ./...); done

release: ## Print the plan for VERSION=; YES=1 commits and tags
	@go run ./internal/tools/release/cmd/release -version '$(VERSION)' $(if $(YES),-yes)

release-%: ## verify the tags of VERSION=, or print its notes
	@go run ./internal/tools/release/cmd/release -version '$(VERSION)' -$*

dist: ## Build the binaries (VERSION=)
	@bash internal/tools/release/dist.sh binaries $(VERSION)

image: ## Build their image
	@bash internal/tools/release/dist.sh image
