# Each added linter finds bugs or keeps a rule of this project. Each exclusion says why.
version: "2"

run:
  allow-serial-runners: true # Two checkouts on one machine wait for each other.
  relative-path-mode: cfg

linters:
  default: standard
  enable:
    # Bugs.
    - asciicheck
    - bidichk
    - copyloopvar
    - durationcheck
    - errorlint
    - fatcontext
    - gocheckcompilerdirectives
    - makezero
    - nilerr
    - nilnesserr
    - noctx
    - predeclared
    - reassign
    - recvcheck
    - unparam
    - usetesting
    - wastedassign
    # Rules of this project.
    - depguard
    - errname
    - forbidigo
    - gochecknoinits
    - nolintlint
    - testableexamples
    # Plain reading.
    - dupword
    - gocritic
    - misspell
    - modernize
    - nakedret
    - revive
    - unconvert
    - usestdlibvars

  settings:
    # The direction of imports, as in docs/architecture.md. Go's ban on cycles keeps the other layers apart.
    depguard:
      rules:
        # Which other modules a library may import is checked by a test in internal/tools/repo.
        no-development-code:
          files: ["${config-path}/{distlock,examples}/**"]
          deny: [pkg: github.com/distlock/distlock-go/internal, pkg: github.com/stretchr/testify]
        # Layers inside a module.
        urls-know-no-engine:
          files: ["${config-path}/core/lockurl/*"]
          deny: [pkg: github.com/distlock/distlock-go/core/]
        core-knows-no-engine:
          files: ["${config-path}/core/*.go", "!$test"]
          allow: [$gostd, github.com/distlock/distlock-go/core/internal/onend, github.com/distlock/distlock-go/core/internal/pin, github.com/distlock/distlock-go/core/internal/wait,
            &calendar github.com/distlock/distlock-go/core/internal/calendar, &runrecord github.com/distlock/distlock-go/core/internal/runrecord,
            github.com/distlock/distlock-go/core/internal/valueswap, github.com/distlock/distlock-go/core/internal/balance,
            github.com/distlock/distlock-go/core/internal/decide, github.com/distlock/distlock-go/core/internal/defaultlog, &roster github.com/distlock/distlock-go/core/internal/roster]
        decisions-do-no-io:
          files: ["${config-path}/core/internal/{calendar,runrecord,decide,roster,balance}/**", "!$test"]
          allow: [cmp, crypto/sha256, encoding, errors, fmt, iter, maps, math, slices, sort, strconv, strings, time, unicode, *calendar, *runrecord, *roster]
        suite-and-engine-are-apart:
          files: ["${config-path}/core/{driver,locktest}/**", "!$test"]
          deny: [pkg: github.com/distlock/distlock-go/core/driver, pkg: github.com/distlock/distlock-go/core/memory, pkg: github.com/distlock/distlock-go/core/locktest]
        only-what-any-backend-can-import:
          files: ["${config-path}/core/{memory,record,locktest}/**"]
          deny: [pkg: github.com/distlock/distlock-go/core/internal]
        system-calls-know-no-locks:
          files: ["${config-path}/file/internal/{flock,fswatch,host,page}/**"]
          deny: [pkg: github.com/distlock/distlock-go/core, pkg: github.com/distlock/distlock-go/file/internal/lock]
        sessions-know-no-holds:
          files: ["${config-path}/postgres/internal/{session,scripted}/**"]
          deny: [pkg: github.com/distlock/distlock-go/core/driver, pkg: github.com/distlock/distlock-go/postgres/internal/holds, pkg: github.com/distlock/distlock-go/postgres/internal/waiting]
        sentinel-knows-no-holds:
          files: ["${config-path}/redis/internal/sentinel/**"]
          allow: [$gostd, github.com/distlock/distlock-go/core, github.com/distlock/distlock-go/redis/internal/wire, github.com/distlock/distlock-go/redis/internal/testserver, github.com/redis]
        only-main-knows-the-command-line:
          files: ["**/cmd/distlock/internal/**"]
          deny: [pkg: github.com/spf13/cobra]
        lowest-layer-of-the-tool:
          files: ["**/cmd/distlock/internal/{duration,exit,output,users}/**"]
          deny: [pkg: github.com/distlock/distlock-go/distlock/cmd/distlock/internal]
        parts-of-the-tool-are-apart:
          files: ["**/cmd/distlock/internal/{backend,child,crontab,web}/**"]
          deny: [pkg: github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend, pkg: github.com/distlock/distlock-go/distlock/cmd/distlock/internal/child]

    errcheck:
      exclude-functions:
        # A test server's or a test client's close has nobody to tell.
        - (net.Listener).Close
        - (net.Conn).Close
        - (*net.TCPConn).Close
        # It has failed the test already; the error is for those who want more.
        - (*github.com/distlock/distlock-go/core/locktest.waiter).failed

    dupword:
      ignore:
        - end # SQL closes one CASE inside another.
        - Holder # A field is listed with its type.
        - Kind
        - Owner
        - Terms

    # A library has errors and an Observer. Only core/internal/defaultlog logs, what no caller will see.
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^(fmt\.Print(|f|ln)|print|println)$
          msg: a library prints nothing; return an error or tell the Observer
        - pattern: ^log\.
          pkg: ^log$
          msg: a library logs nothing; return an error or tell the Observer
        - pattern: ^slog\.(Debug|Info|Warn|Error|Log|Default|SetDefault)(Context|Attrs)?$
          pkg: ^log/slog$
          msg: a library logs nothing; return an error or tell the Observer
        - pattern: \.Neverf?$
          pkg: ^github.com/stretchr/testify/
          msg: Never passes while its condition still runs, and the condition can outlive the test; sleep, then assert

    gocritic:
      # The default set, less what argues about taste, plus these.
      enabled-checks:
        - appendCombine
        - builtinShadow
        - deferInLoop
        - nilValReturn
        - sqlQuery
        - syncMapLoadAndDelete
        - truncateCmp
        - weakCond
      disabled-checks:
        - ifElseChain # three cases in a row are clear either way

    nolintlint:
      require-explanation: true
      require-specific: true

    revive:
      rules:
        - name: atomic
        - name: blank-imports
        - name: constant-logical-expr
        - name: context-as-argument
          arguments: [{allowTypesBefore: "*testing.T,*testing.B,*testing.F,testing.TB"}]
        - name: context-keys-type
        - name: datarace
        - name: dot-imports
        - name: error-naming
        - name: error-return
        - name: error-strings
        - name: exported
          arguments: [disableStutteringCheck, disableChecksOnConstants] # constants in a block are told by their lines
        - name: identical-branches
        - name: increment-decrement
        - name: package-comments
        - name: range-val-address
        - name: receiver-naming
        - name: redefines-builtin-id
        - name: string-of-int
        - name: superfluous-else
        - name: time-equal
        - name: unreachable-code
        - name: use-any
        - name: var-declaration
        - name: waitgroup-by-value

    staticcheck:
      checks:
        - all
        - -ST1000 # package comments: revive asks for them once per package
        - -ST1003 # names such as Id: revive's error-naming and review do
        - -QF1001 # De Morgan's law makes some conditions plainer and others not
        - -QF1008 # naming the embedded field is often the clearer text

  exclusions:
    generated: strict
    presets:
      - std-error-handling # Close, Flush, os.Remove*, Setenv: as go vet has it
    rules:
      # Tests close and remove in passing, and dial the loopback without a context. The conformance suite is test code.
      - path: (_test\.go$|^core/locktest/)
        linters: [noctx]
      # Tests and programs may print and log. The suite's child processes talk over standard output.
      - path: (_test\.go$|^core/locktest/|^(distlock/cmd|examples|internal)/)
        linters: [forbidigo]
        text: a library
      - path: _test\.go$
        linters: [errcheck, unparam]
      # LogObserver logs because the user asked for that.
      - path: ^core/observe\.go$
        linters: [forbidigo]
      # What a test exports to itself needs no documentation.
      - path: _test\.go$
        linters: [revive]
        text: exported
      # A group of aliases has one comment; each is documented where it is defined.
      - path: ^distlock/[a-z_]+\.go$
        linters: [revive]
        text: comment on exported type
      # Programs start commands that end by themselves: the tool, the examples, the development commands.
      - path: ^(distlock/cmd|examples|internal)/
        linters: [noctx]
      # What a test defers in a loop over a table is meant to run when it ends; and
      # an example that fails has nothing left to clean up.
      - path: _test\.go$
        linters: [gocritic]
        text: deferInLoop|exitAfterDefer
      # Examples that need a server are compiled and not run.
      # A backend of the catalog says so in its own file.
      - path: ^(redis|postgres|sqldb)/example_test\.go$
        linters: [testableexamples]
      # Redis 6.2, which is tested too, knows only the older commands.
      - path: ^internal/integration/redistest/
        linters: [staticcheck]
        text: SA1019.*(ClusterSlots|SlaveOf)

issues:
  max-issues-per-linter: 0
  max-same-issues: 0

formatters:
  enable:
    - gofmt
    - goimports
  settings:
    goimports:
      local-prefixes: [github.com/distlock/distlock-go]
