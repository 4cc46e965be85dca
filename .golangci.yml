# golangci-lint (make check and make lint; the Makefile has the version). The import direction, sizes and names are tests in test/lint.
version: "2"
run:
  build-tags: [invariants, e2e, libvirt, lint]
linters:
  default: none
  enable:
    - errcheck
    - govet
    - ineffassign
    - staticcheck
    - unused
    - bodyclose
    - copyloopvar
    - errorlint
    - forbidigo
    - gocheckcompilerdirectives
    - makezero
    - misspell
    - nilerr
    - noctx
    - nolintlint
    - predeclared
    - revive
    - rowserrcheck
    - unconvert
    - usestdlibvars
    - wastedassign
  settings:
    errcheck:
      exclude-functions:
        - fmt.Fprintf
        - fmt.Fprintln
        - fmt.Fprint
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^(print|println)$
          msg: write to the logger, or to the writer of the command
        - pattern: ^fmt\.Print(|f|ln)$
          msg: write to the logger, or to the writer of the command
        - pattern: ^log\.
          pkg: ^log$
          msg: "*zap.Logger is injected"
    govet:
      enable: [nilness, waitgroup]
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      rules:
        - name: blank-imports
        - name: context-as-argument
        - name: context-keys-type
        - name: dot-imports
        - name: error-naming
        - name: error-return
        - name: error-strings
        - name: exported
          arguments: [sayRepetitiveInsteadOfStutters]
        - name: increment-decrement
        - name: range
        - name: receiver-naming
        - name: superfluous-else
        - name: unexported-return
        - name: unreachable-code
        - name: var-declaration
    staticcheck:
      checks: [all, -ST1000, -ST1003, -ST1005, -ST1016, -ST1020, -ST1021, -ST1022, -QF1001, -QF1008]
  exclusions:
    generated: strict
    rules:
      - path: _test\.go
        linters: [errcheck, errorlint, forbidigo, noctx, nolintlint, predeclared, revive]
      - path: /metatest/ # for tests
        linters: [errcheck, revive]
      - path: ^(scripts|test)/
        linters: [forbidigo]
      - path: ^(scripts|test)/
        text: Close` is not checked
        linters: [errcheck]
      # These return at once; a context would say nothing.
      - text: net\.Listen must not be called
        linters: [noctx]
formatters:
  enable: [gofumpt]
  exclusions:
    generated: strict
issues:
  # One finding must not hide another one on the same line.
  uniq-by-line: false
  max-issues-per-linter: 0
  max-same-issues: 0
