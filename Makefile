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
CLOUDS    := azblob dynamodb gcs s3
CACHE     := $(CURDIR)/.cache

# The Docker client would be half of all code to compile, so it needs a daemon or a named image.
DOCKER := $(strip $(foreach v,$(filter DISTLOCK_%_IMAGE,$(.VARIABLES)),$($v))$(shell docker version >/dev/null 2>&1 && echo yes))
FLAGS  := $(shell go env GOFLAGS) $(if $(DOCKER),-tags=containers)
export GOFLAGS := $(FLAGS)
# By default, each process with the race detector sleeps for a second at its exit.
export GORACE := atexit_sleep_ms=50 $(GORACE)

# Tests and checks share one quick build: no debug information, and no inlining in modules of others.
TESTING := test test-suites test-simulated test-programs test-otherunix test-race test-nightly test-compile check lint cross apidiff pin-check \
	fuzz schedules defects defects-torture mutants model year year-alerts oldest newest matrix-postgres matrix-redis packaging packaging-binaries torture-small torture-tables torture-clusters torture-clouds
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
NAMED    := $(QUICK)|$(SUITES)|TestSimulated|TestNightly
INTEG    := ./internal/integration
# These test other processes, which the race detector would not see.
PROGRAMS := ./internal/bench/% ./internal/tools/% ./internal/verify/conformance/% ./internal/verify/mutants/% ./internal/verify/torture/% $(foreach p,example flock switch tool upgrade,$(INTEG)/$ptest/%)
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

# The race detector makes these three to six times slower. simulations-race runs them with it.
test-simulated: ## Large simulations in virtual time
	@go test -count=1 -vet=off -timeout 40m -run ^TestSimulated $(PARTFLAGS) $(TESTFLAGS) $(call having,TestSimulated)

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

# This is the only target that uses the caller's login, and a server that it has not started.
conformance: ## The conformance suite on your own backend, in DISTLOCK_URL (CASES=)
	@go build -tags="$$([[ $${DISTLOCK_URL:-} != sqlite* ]] || echo sqlite)" -o $(CACHE)/ ./internal/verify/conformance
	@$(CACHE)/conformance -run '$(CASES)'

# --- Long tests. Each part must take well under 45 minutes on two cores.

PROCESSORS := test-arm64 test-386 test-s390x

# Three lanes run side by side. The parts of two lanes mostly wait. The first has all their conformance suites,
# which need too much CPU to run beside each other. Both begin with a fault test, which should meet no compiler.
LANE_1 := torture-clouds versions-redis versions-postgres oldest newest nightly-sql nightly-integration
LANE_2 := torture-clusters nightly-upgrades nightly-upgrades-backends nightly-released nightly-alerts
# No real time matters to the third lane, so it gets the CPU that the others leave.
COMPUTING := nightly-simulations simulations-race schedules year-alerts year model cross apidiff packaging packaging-binaries
# The other parts then run alone. nightly-failovers is among them because its logins time out on a busy machine.
# A finding of fuzz is a new file, which ends the run. So that part is last.
ALONE := torture-small torture-tables nightly-failovers nightly-libraries nightly-clouds nightly-clusters nightly-alert-days nightly-tool \
	nightly-servers nightly-hosts mutants defects defects-torture test-otherunix test-windows $(PROCESSORS) fuzz
ALL_LONG := $(LANE_1) $(LANE_2) $(COMPUTING) $(ALONE)
LONG ?= $(ALL_LONG)

# These variables and GOFLAGS would make a part test less than its kept result claims.
NARROWED = $(foreach v,PKG NEED TESTFLAGS PARTFLAGS BACKEND OLDEST PLATFORMS RELEASES SCHEDULES FOR FUZZ BUT ONLY AGAIN SAMPLE MUTANTFLAGS PARTS RUN ALLOW_MISSING DISTLOCK_TEST_SKIP \
	$(if $(filter-out 1000,$(KILLS)),KILLS),$(if $(filter command environment,$(origin $v)),$v)) $(filter -run% -skip% -short% -list%,$(FLAGS))

test-long: ## All that .ci/run leaves out, or the parts in LONG=; goes on where it was interrupted
	$(if $(strip $(NARROWED)),$(error test-long runs whole parts: leave out $(strip $(NARROWED)), or run make PART))
	$(if $(filter-out $(ALL_LONG),$(or $(LONG),none)),$(error LONG= needs some of these parts: $(ALL_LONG)))
	@go build -o $(CACHE)/test-long ./internal/tools/long
	@$(CACHE)/test-long -lane '$(LANE_1)' -lane '$(LANE_2)' -lane '$(COMPUTING)' -computing '$(COMPUTING)' $(LONG)

long-parts: ## List the parts of test-long
	@echo $(LONG)

test-nightly defects defects-torture model packaging packaging-binaries test-windows matrix-postgres matrix-redis matrix-mongodb: export DISTLOCK_TEST_NIGHTLY = $(or $(SEED),1)

test-nightly: NEED = auto,long
test-nightly: testenv ## The TestNightly… of PKG= (NEED=, SEED=, TESTFLAGS=)
	$(if $(PKG),,$(error name packages in PKG=, or run make -k $(filter nightly-%,$(ALL_LONG))))
	$(GOTEST) -race -timeout 40m -run ^TestNightly -skip ^TestNightlyDefects $(PARTFLAGS) $(TESTFLAGS) $(PKG)

WITH_NIGHTLY = $(filter-out %/redlockmodel/ %/packaging/,$(call having,TestNightly,TestNightlyDefects))
FAILOVERS   := $(INTEG)/failovertest/ $(INTEG)/haproxytest/
SIMULATIONS := ./core/% %/jobtest/ %/schedules/
SQL_TESTS   := %/addresstest/ %/fencetest/ %/postgrestest/ %/sqldbtest/
CLUSTERS    := %/etcdtest/ %/kubernetestest/ %/mongodbtest/
ALERT_DAYS  := "^TestNightly(NoAlertOnAHealthyDay|EachAlertFires)"
THOUSAND    := TestNightlyRunnersOfAThousandLines
COMPATIBLE  := TestNightlyCompatibleServers
RELEASED    := TestNightlyReleasedTests
EVERYWHERE  := TestNightlyRollingUpgradeOnEveryBackend

# Tests in virtual time use all the CPU that they get, so no server runs beside them.
nightly-simulations:
	@$(MAKE) test-nightly PKG='$(filter $(SIMULATIONS),$(WITH_NIGHTLY))' NEED=none

simulations-race:
	@$(MAKE) test-simulated PARTFLAGS=-race
	@$(MAKE) schedules PARTFLAGS=-race SCHEDULES=80

# Each suite has dozens of processes. Beside other suites, a process gets too little CPU to finish a request in time.
nightly-libraries:
	@$(MAKE) test-nightly PKG='$(filter-out ./internal/% $(SIMULATIONS) $(CLOUDS:%=./%/),$(WITH_NIGHTLY))' NEED=auto PARTFLAGS='-p 1'

# Each suite has forty processes that poll its emulator. Beside the others, an emulator can take longer than a request may.
nightly-clouds:
	@$(MAKE) test-nightly PKG='$(filter $(CLOUDS:%=./%/),$(WITH_NIGHTLY))' PARTFLAGS='-p 1'

nightly-sql:
	@$(MAKE) test-nightly PKG='$(filter $(SQL_TESTS),$(WITH_NIGHTLY))' NEED=auto

nightly-clusters:
	@$(MAKE) test-nightly PKG='$(filter $(CLUSTERS),$(WITH_NIGHTLY))' NEED=auto

nightly-alerts:
	@$(MAKE) test-nightly PKG=$(INTEG)/alerttest PARTFLAGS='-skip $(ALERT_DAYS)'

# The simulated days judge the alert rules, and take minutes even without the race detector.
nightly-alert-days:
	@$(MAKE) test-nightly PKG=$(INTEG)/alerttest PARTFLAGS='-race=false -run $(ALERT_DAYS)' NEED=none

# This part has every package that no other part names.
nightly-integration:
	@$(MAKE) test-nightly PKG='$(filter-out $(SIMULATIONS) $(SQL_TESTS) $(CLUSTERS) $(FAILOVERS) %/alerttest/ %/hosttest/ %/tooltest/ %/upgradetest/,$(filter ./internal/%,$(WITH_NIGHTLY)))' PARTFLAGS='-skip "^(TestNightlyDefects|$(COMPATIBLE))"'
	@$(MAKE) test-nightly PKG=./internal/bench/compare PARTFLAGS='-race=false -tags=alldrivers'

# A thousand commands run alone: each has a session, to which Linux gives as much CPU as to all other tests together.
nightly-tool:
	@$(MAKE) test-nightly PKG=$(INTEG)/tooltest PARTFLAGS='-skip ^$(THOUSAND)'
	@$(MAKE) test-nightly PKG=$(INTEG)/tooltest PARTFLAGS='-run ^$(THOUSAND)'

nightly-released:
	@$(MAKE) test-nightly PKG=$(INTEG)/upgradetest PARTFLAGS='-run ^$(RELEASED)'

nightly-upgrades:
	@$(MAKE) test-nightly PKG=$(INTEG)/upgradetest PARTFLAGS='-skip "^($(RELEASED)|$(EVERYWHERE))"'

nightly-upgrades-backends:
	@$(MAKE) test-nightly PKG=$(INTEG)/upgradetest PARTFLAGS='-run ^$(EVERYWHERE)'

# The failovers have dozens of servers, each of which must accept a login within 4 s. So one package runs at a time.
nightly-failovers:
	@$(MAKE) test-nightly PKG='$(FAILOVERS)' PARTFLAGS='-p 1'

nightly-servers:
	@$(MAKE) test-nightly PKG=./internal/verify/conformance NEED=none PARTFLAGS='-v -race=false -run ^$(COMPATIBLE)'

nightly-hosts:
	@$(MAKE) test-nightly PKG=$(INTEG)/hosttest NEED=none PARTFLAGS='-v -race=false'

# core and sqldb have no dependencies. The suite of Kubernetes needs a server from internal.
OLDEST ?= $(filter-out core sqldb,$(LIBRARIES)) kubernetes:internal/integration/kubernetestest

# The suites of these two modules are long tests.
OLDEST_LONG  = $(filter azblob gcs,$(OLDEST))
OLDEST_QUICK = $(filter-out $(OLDEST_LONG),$(OLDEST))

oldest: testenv ## Test the libraries on the versions in their own go.mod (OLDEST=)
	@$(SERVERS) bash internal/platforms/oldest.sh '$(OLDEST_QUICK)' $(NICETEST) $(TESTFLAGS)
	@for m in $(OLDEST_LONG); do DISTLOCK_TEST_NIGHTLY=$(or $(SEED),1) $(CACHE)/testenv -need $$m -- bash internal/platforms/oldest.sh $$m $(NICETEST) $(TESTFLAGS); done

# newest has the tests of oldest. It adds the drivers that only a user of sqldb chooses, and the tests of what is assumed of them.
SQL_DRIVERS := github.com/go-sql-driver/mysql github.com/lib/pq modernc.org/sqlite github.com/jmoiron/sqlx gorm.io/gorm
NEWEST      := bash internal/platforms/newest.sh
# packages_of lists the packages of these entries of OLDEST, without those of nested modules.
packages_of = $(foreach m,$1,$(if $(findstring :,$m),./$(lastword $(subst :, ,$m)),$(if $(filter distlock,$m),./$m ./$m/internal/...,./$m/...)))

newest: testenv ## The same on the newest versions that the module proxy has (OLDEST=)
	@$(if $(OLDEST_QUICK),$(SERVERS) $(NEWEST) '$(filter-out %test,$(OLDEST_QUICK))' '' $(NICETEST) $(TESTFLAGS) $(call packages_of,$(OLDEST_QUICK)))
	@for m in $(OLDEST_LONG); do DISTLOCK_TEST_NIGHTLY=$(or $(SEED),1) $(CACHE)/testenv -need $$m -- $(NEWEST) $$m '' $(NICETEST) $(TESTFLAGS) ./$$m/...; done
	@$(CACHE)/testenv -need sqldb -- $(NEWEST) postgres '$(SQL_DRIVERS)' $(NICETEST) -run ^TestAssumes $(filter ./internal/%,$(call having,TestAssumes))

defects defects-torture: NEED = postgres
defects: testenv ## Plant defects that the suite, the schedules and the failovers must find
	$(GOTEST) -p 1 -timeout 40m -run ^TestNightlyDefects $(TESTFLAGS) $(filter-out %/torture/,$(call having,TestNightlyDefects))

defects-torture: testenv ## Plant defects that the fault tests must find
	$(GOTEST) -v -timeout 40m -run ^TestNightlyDefects $(TESTFLAGS) ./internal/verify/torture

# The seed of the sample changes with each release and not each day, so that work on its survivors comes to an end.
SAMPLE ?= 26365000

mutants: ## Mutate what has changed in core, and a sample (ONLY=, AGAIN=1, SAMPLE=, MUTANTFLAGS=)
	go run ./internal/verify/mutants/cmd/mutants -seed $(SAMPLE) -only '$(ONLY)' $(if $(AGAIN),-again) $(MUTANTFLAGS)

model: ## Search all states of a small RedLock
	go test -count=1 -timeout 40m $(TESTFLAGS) ./internal/verify/redlockmodel

schedules: ## Seeded faults in virtual time (SCHEDULES=, SEED=)
	go test -count=1 -timeout 1h -run '^TestSchedules$$' $(PARTFLAGS) $(TESTFLAGS) ./internal/verify/schedules -args -schedules $(or $(SCHEDULES),5000) $(SEED:%=-seed %)

CRON_YEAR = $(TESTFLAGS) ./distlock/cmd/distlock/internal/runner -args -days 365 $(SEED:%=-seed %)

year: ## Frequent jobs, and the reports of crashes, through a simulated year
	go test -count=1 -timeout 40m -run 'TestPromiseOfAYearOfJobs/././(15m|hourly)' $(TESTFLAGS) $(INTEG)/jobtest -args -year
	go test -count=1 -timeout 40m -run TestReportsAreTrue $(CRON_YEAR)

year-alerts: ## The alerts of a crontab, through a year of deployments
	go test -count=1 -timeout 40m -run TestSimulatedAlertsAreTrue $(CRON_YEAR)

# A search first repeats the inputs that earlier searches have kept, which can use up a short time. So the
# default is a number of executions. Two targets of Redis are much slower than the others.
EXECUTIONS := 50000x FuzzScripts=1000x redis/FuzzURL=1000x

fuzz: testenv ## Fuzz targets (FOR=1m, FUZZ=, BUT=)
	$(CACHE)/testenv -need redis -- bash internal/verify/fuzz/run.sh '$(or $(FOR),$(EXECUTIONS))' '$(FUZZ)' '$(BUT)'

BINARIES := '^TestNightly(Snapshot|Release)$$'

packaging packaging-binaries: NEED = postgres,redis
packaging: testenv ## Make a release in a clone, and use its modules
	$(GOTEST) -timeout 1h -skip $(BINARIES) $(TESTFLAGS) ./internal/tools/packaging

# The first two commands set up Wine and qemu, which run two of the binaries.
packaging-binaries: testenv ## The same for its binaries and its image
	bash internal/platforms/wine/test.sh
	command -v qemu-aarch64-static || bash internal/platforms/qemu/test.sh arm64 ./core/errclass
	$(GOTEST) -timeout 2h -run $(BINARIES) $(TESTFLAGS) ./internal/tools/packaging

test-windows: ## Tests under Wine
	bash internal/platforms/wine/test.sh $(PORTABLE) internal/integration/flocktest

test-qemu: $(PROCESSORS) ## Tests on emulated processors

$(PROCESSORS):
	bash internal/platforms/qemu/test.sh $(@:test-%=%) ./core/... ./file/...
	TESTFLAGS='-run Key $(TESTFLAGS)' bash internal/platforms/qemu/test.sh $(@:test-%=%) ./redis/internal/script ./postgres

matrix-%: testenv ## Other versions of postgres, redis or mongodb (VERSIONS=)
	bash internal/platforms/matrix/$*.sh

versions-postgres versions-redis: ## The oldest and the newest version of such a matrix
	@$(MAKE) $(@:versions-%=matrix-%) VERSIONS=ends

# --- Fault tests

TABLES := sqldb sqldb-postgres sqldb-sqlite
SMALL  := file postgres redis redis-sentinel redis-cluster redlock $(TABLES)
TORTURE = go build -tags='sqlite alldrivers $(foreach b,$(LARGE),$(or $(filter $b,$(BACKEND)),no$b))' -o $(CACHE)/$@ ./internal/verify/torture/cmd/torture && $(CACHE)/$@

torture: ## Kill and pause processes and servers under load (BACKEND=, FOR=1m)
	$(TORTURE) -backend '$(or $(BACKEND),$(SMALL))' -for $(or $(FOR),1m)

torture-long: BACKEND ?= $(SMALL) $(LARGE)
torture-small: BACKEND = $(filter-out $(TABLES),$(SMALL))
torture-tables: BACKEND = $(TABLES)
torture-clusters: BACKEND = $(filter-out $(CLOUDS),$(LARGE))
torture-clouds: BACKEND = $(CLOUDS)
torture-long: ## The same until KILLS= processes were killed (BACKEND=)
torture-long torture-small torture-tables torture-clusters torture-clouds:
	$(TORTURE) -backend '$(BACKEND)' -long -kills $(or $(KILLS),200) -write '$(PAGE)'

# --- Generated docs. They need an idle machine.

evidence: ## Write the table in docs/guarantees.md (BACKEND=)
	@$(MAKE) torture-long KILLS=1000 PAGE=docs/guarantees.md

# The caller's flags for the compiler could slow some libraries down.
chart scale busy footprint: export GOFLAGS = $(filter -buildvcs% -mod%,$(FLAGS))

chart scale: ## Write docs/benchmarks.md or docs/scale.md (BACKEND=)
	go build -tags=alldrivers -o $(CACHE)/$@ ./internal/bench/cmd/$(@:chart=compare)
	$(CACHE)/$@ -backend '$(BACKEND)' -write .

busy: ## Write the table of busy processes in docs/benchmarks.md
	go run -tags=alldrivers ./internal/bench/cmd/busy -write .

footprint: ## Write the table of the server's cost in docs/scale.md
	go run ./internal/bench/cmd/footprint -write .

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
	go run golang.org/x/vuln/cmd/govulncheck@v1.11.0 $(PUBLISHED:=/...)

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
	@go run ./internal/tools/release/cmd/release -version '$(VERSION)' $(if $(filter 1,$(YES)),-yes)

release-%: ## verify the tags of VERSION=, or print its notes
	@go run ./internal/tools/release/cmd/release -version '$(VERSION)' -$*

dist: ## Build the binaries (VERSION=)
	@bash internal/tools/release/dist.sh binaries $(VERSION)

image: ## Build their image
	@bash internal/tools/release/dist.sh image
