# Run "make" to list the targets. CONTRIBUTING.md describes them.

MAKEFLAGS += --no-print-directory
GO      ?= go
export GO
TAGS    := invariants
TOOLS   := $(CURDIR)/bin/tools
RESULTS := $(CURDIR)/bin/test-results.jsonl
LAYER   := $(TOOLS)/layer
export PATH := $(TOOLS):$(PATH):/usr/sbin:/sbin
# The binary ships without cgo. All layers share its build cache, except the race layer: the race detector needs cgo.
export CGO_ENABLED := 0

# Tools at pinned versions, built into bin/tools. Raise a version here and nowhere else.
PROTOC_GEN_GO_VERSION      := v1.36.11
PROTOC_GEN_GO_GRPC_VERSION := v1.6.2
BENCHSTAT_VERSION          := v0.0.0-20260929162123-406019bb8b68
NFPM_VERSION               := v2.48.0
GOLANGCI_LINT_VERSION      := 2.16.0
# protoc-gen-connect-openapi generates the OpenAPI file, and oapi-codegen the client that tests it.
CONNECT_OPENAPI_VERSION := v0.25.8
OAPI_CODEGEN_VERSION    := v2.9.0
# helm packages the chart of a release.
HELM_VERSION := 4.2.0
# versitygw is the S3 server of the tests.
VERSITYGW_VERSION := v1.8.0
# ruff and mypy check the Cinder driver.
RUFF_VERSION := 0.16.9
MYPY_VERSION := 2.3.0
# axe-core checks the pages of the console for accessibility.
AXE_VERSION := 4.14.1
AXE_SHA256  := 29348999450cdf2849a8e70b7912fc2da85a849da39c0d0d5394f51d4a9ed95c
AXE         := $(TOOLS)/axe.min.js

TEST_TOOLS := $(AXE) $(TOOLS)/versitygw $(TOOLS)/oapi-codegen
GEN_TOOLS  := $(addprefix $(TOOLS)/protoc-gen-,go go-grpc connect-openapi)

# The stamp becomes the version: see internal/machine/daemon/version.go. It is empty outside a git clone.
STAMP ?= $(shell test -e .git && commit=$$(git log -1 --no-show-signature --format=%H,%ct 2>/dev/null) && \
  echo "$$(git describe --tags --match 'v[0-9]*' 2>/dev/null),$$commit$$(test -z "$$(git status --porcelain)" || echo ,dirty)")
LDFLAGS = $(addprefix -X github.com/ashlar-storage/ashlar/internal/machine/daemon.stamp=,$(STAMP))

.DEFAULT_GOAL := help
.PHONY: help
help: ## list the targets
	@awk -F ':.*## ' '/^[a-z0-9_-]+:.*## / { printf "  %-10s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

# ---- build and run -----------------------------------------------------------------------------------

# Packages and "make bench" are optimized with a CPU profile. Other builds are not, because that takes minutes.
PROFILE := packaging/cpu.pgo
PGO     ?= off
.PHONY: build
build: ## build bin/ashlar
	$(GO) build -pgo=$(PGO) -ldflags '$(LDFLAGS)' -o bin/ashlar ./cmd/ashlar

ARCH ?= amd64 arm64
DIST ?= bin/dist
.PHONY: package
package: $(TOOLS)/nfpm ## build .deb, .rpm and .tar.gz in bin/dist (ARCH=amd64 or arm64)
	LDFLAGS='$(LDFLAGS)' bash packaging/build.sh '$(DIST)' $(ARCH)

.PHONY: image
image: ## build the CSI driver's container image in bin/dist (IMAGE=NAME:TAG)
	for arch in $(if $(filter file,$(origin ARCH)),$$($(GO) env GOHOSTARCH),$(ARCH)); do LDFLAGS='$(LDFLAGS)' \
	  bash packaging/image/build.sh --name '$(IMAGE)' --arch $$arch --output '$(DIST)'/ashlar-image_$$arch.tar || exit 1; done

# Without KEY the script only reports that, and needs no tools.
.PHONY: release
release: DIST = bin/release
release: $(if $(KEY),$(TOOLS)/nfpm $(TOOLS)/helm) ## write a release to bin/release, signed with the GnuPG key KEY
	@LDFLAGS='$(LDFLAGS)' bash packaging/release.sh '$(DIST)' "$$KEY"

.PHONY: run
run: build ## run a whole cluster on this machine (ashlar dev)
	exec bin/ashlar dev $(ARGS)

.PHONY: gen
gen: $(GEN_TOOLS) ## generate the Go code and the OpenAPI file of api/**/*.proto (needs protoc)
	bash scripts/gen.sh

# The tests that check the generated files also write them: see internal/testsupport/reference.
REFERENCE_PKGS = $(dir $(shell find . -path ./test/cache -prune -o -name reference_test.go -print))
.PHONY: reference
reference: ## generate docs/reference and packaging/ashlar.rules.yml from the code
	$(GO) test -vet=off -count=1 -tags $(TAGS) -run '^TestReference' $(REFERENCE_PKGS) -reference.write

# Stores the Go API and the other names of a release, which later code has to keep. Delete those of the release before it.
.PHONY: api
api:
	$(if $(RELEASE),,$(error name the release: make api RELEASE=0.6.0))
	$(GO) test -count=1 -tags lint ./test/lint -run '^TestAPI$$' -api.store '$(RELEASE)'
	$(GO) test -vet=off -count=1 -tags $(TAGS) -run '^TestReference' $(REFERENCE_PKGS) -reference.release '$(RELEASE)'

# Makes the picture in the README; needs Chromium.
.PHONY: picture
picture: build $(AXE)
	E2E_PICTURE=$(CURDIR)/docs/console.png $(GO) test -count=1 -tags e2e -run '^TestPicture$$' ./test/browser

.PHONY: fmt
fmt: $(TOOLS)/golangci-lint ## format the Go code
	$(TOOLS)/golangci-lint fmt ./...

# ---- tests -------------------------------------------------------------------------------------------

# $(call layer,name) runs the "go test -json" that follows it, and adds its counts to RESULTS.
layer = $(LAYER) -name $(1) -results $(RESULTS) $(2) --
# $(call each,targets) makes each target in turn, also after a failure, and then prints the summary of RESULTS.
each = status=0; for target in $(1); do $(MAKE) $$target || status=1; done; $(LAYER) -sum $(RESULTS) && exit $$status
# The time limit of one package. It only ends a hang, so that a slow or busy machine does not fail a test.
TEST_TIMEOUT ?= 6h
# go vet runs in the lint layer.
GO_TEST = $(GO) test -json -vet=off -timeout $(TEST_TIMEOUT)
# Many packages wait part of the time, so two more of them run at once than there are cores.
PARALLEL ?= $(shell echo $$(($$(nproc) + 2)))
GO_ONLY   = $(GO_TEST) -p $(PARALLEL) -tags $(TAGS)
# Tests of real processes have time limits, so their packages run one at a time.
SYSTEM    = $(GO_TEST) -count=1 -p 1 -tags e2e,libvirt
# The timers of a synctest bubble share one context of the race detector, which crashes if two threads run them at once
# (golang/go#78156). So the tests get one thread. The detector does not need real parallelism to see a race.
# By default, it sleeps for a second at the end of each package.
RACE      = env CGO_ENABLED=1 GORACE=atexit_sleep_ms=20 $(GO_TEST) -count=1 -race -cpu 1 -shuffle=on -tags $(TAGS)

.PHONY: check
check: $(TOOLS)/golangci-lint ## before a commit: the linter and the race detector on the changed packages
	bash scripts/check.sh

.PHONY: test
test: $(LAYER) ## the quick tests of every package; needs only Go
	@rm -f $(RESULTS)
	@ASHLAR_TEST_STRICT= ASHLAR_TEST_QUICK=1 $(call layer,test) $(GO_ONLY) -short ./... || { $(LAYER) -sum $(RESULTS); exit 1; }
	@echo 'make test-all adds the slow tests, the race detector, the linters and real initiators (Debian 12 or later, as root).'

.PHONY: test-all
test-all: ## what CI runs: make test, slow tests, race detector, linters and real initiators (needs root)
	+@$(call each,test test-others)

# The layers after "make test". The summary includes that one.
.PHONY: test-others test-deferred test-race-core test-smoke-and-lint test-smoke lint
test-others: export ASHLAR_TEST_STRICT = 1
test-others: test-deps $(LAYER)
	+@$(call each,test-deferred test-race-core test-smoke-and-lint)

# The tests that "make test" has skipped because they are slow or lacked a program.
test-deferred: $(LAYER)
	@$(call layer,deferred,-deferred) $(GO_ONLY) -short

# The packages with the most concurrency on the data path. They compile neither etcd's server nor the AWS SDK.
RACE_CORE = $(addprefix ./storage/,stream chunkclient volume) $(addprefix ./gateway/internal/,iscsi/portal iscsi/session volumes) \
            $(addprefix ./chunkserver/internal/,multiraft peernet)
test-race-core: $(LAYER)
	@$(call layer,race) $(RACE) -short $(RACE_CORE)

# The smoke tests wait most of the time, so the linters run beside them.
test-smoke-and-lint:
	@$(MAKE) -k -j2 test-smoke lint

lint: tools
	@$(call layer,lint) nice $(GO_TEST) -count=1 -tags lint ./test/lint

# With -short, each suite of real processes runs only its few smoke tests.
test-smoke: build $(LAYER) $(TEST_TOOLS)
	@$(call layer,smoke) $(SYSTEM) -short $(addprefix ./test/,faults hosts machines browser)

TIME = 1h
.PHONY: soak
soak: ## new seeds for the random tests and fuzzing (TIME=1h, SEED=N, PART=life, sim, fuzz or bugs)
	@bash scripts/soak.sh '$(TIME)' '$(SEED)' $(PART)

SYSTEM_SUITES = faults hosts machines browser platforms packages
SUITES = full race $(SYSTEM_SUITES)
SUITE ?= $(SUITES)
.PHONY: test-long $(addprefix suite-,$(SUITES))
test-long: $(LAYER) ## the long suites, for hours (SUITE=full, race, faults, hosts, machines, browser, platforms or packages; RUN=regexp)
	$(if $(filter-out $(SUITES),$(SUITE)),$(error there is no suite $(filter-out $(SUITES),$(SUITE)); the suites are: $(SUITES)))
	@rm -f $(RESULTS)
	+@export ASHLAR_TEST_STRICT=1; $(call each,$(addprefix suite-,$(SUITE)))

# With RUN, a suite shows the output of its tests, which has their measurements.
suite = $(call layer,$(1),$(if $(value RUN),-v)) $(2) -run '$(or $(value RUN),.)'
suite-full: test-deps
	@$(call suite,full,$(GO_ONLY) -count=1) ./...
suite-race: test-deps
	@$(call suite,race,$(RACE)) $$($(GO) list ./... | grep -v /test/lint)
suite-platforms: $(TOOLS)/csi-sanity
$(addprefix suite-,$(SYSTEM_SUITES)): suite-%: build
	@$(MAKE) test-deps FOR=$*
	@$(call suite,$*,$(SYSTEM)) ./test/$*

.PHONY: test-deps
test-deps: ## install what test-all needs: Debian packages, pinned tools and a test VM
	@bash scripts/test-deps.sh $(FOR)
	@$(MAKE) -s $(TEST_TOOLS)

# ---- benchmarks --------------------------------------------------------------------------------------

# test/bench/README.md describes them, and their ARGS. io measures the data path against Debian's tgt.
NAME = io
PROGRAM_BENCHMARKS = features scale snapshots clones rebuild backup fill handover
BENCHMARKS = io engine parts large scheduler $(PROGRAM_BENCHMARKS)
.PHONY: bench $(addprefix bench-,$(BENCHMARKS))
bench: ## measure the data path, or another part (NAME=engine, backup, rebuild, …: see test/bench/README.md)
	$(if $(filter-out $(BENCHMARKS),$(NAME)),$(error there is no benchmark $(NAME); the benchmarks are: $(BENCHMARKS)))
	@$(MAKE) bench-$(NAME)

bench-io: PGO = $(PROFILE)
bench-io: build
	$(GO) run ./test/bench $(ARGS)

bench-backup: $(TOOLS)/versitygw
$(addprefix bench-,$(PROGRAM_BENCHMARKS)): bench-%: build
	$(GO) run ./test/bench/$* $(ARGS)

bench-engine: build
	$(GO) build -o bin/ramtarget ./gateway/ramtarget
	$(GO) build -o bin/gotgt ./test/bench/gotgt
	$(GO) build -o bin/gotgt-volume ./gateway/gotgt/example
	$(GO) run ./test/bench -engine -o bin/bench-engine.jsonl $(ARGS)

PARTS  = ^Benchmark(Append|AppendCPU|Write4K|Write1M|Read4K|Read1M|Checksum)$$
COUNT ?= 8
bench-parts: $(TOOLS)/benchstat
	$(GO) test -run xxx -bench '$(PARTS)' -benchtime 0.3s -count $(COUNT) ./storage/raftlog ./storage/blockstore | tee bin/bench-parts.txt
	$(TOOLS)/benchstat $(BEFORE) bin/bench-parts.txt

bench-large:
	@mkdir -p bin
	$(GO) test -run xxx -bench '^BenchmarkLarge$$' -benchtime 1x -timeout 0 ./storage/blockstore -args $(ARGS) >bin/bench-large.txt || { cat bin/bench-large.txt; exit 1; }
	@awk '/^BenchmarkLarge\/.*-ms/ { sub(/.*=/, "", $$1); sub(/-.*/, "", $$1); head = head sprintf("%12s", $$1); \
		for (i = 3; i < NF; i += 2) { if (!($$(i+1) in row)) unit[n++] = $$(i+1); row[$$(i+1)] = row[$$(i+1)] sprintf("%12s", $$i) } } \
		END { print head; for (i = 0; i < n; i++) print row[unit[i]] "  " unit[i] }' bin/bench-large.txt

bench-scheduler:
	$(GO) test -count=1 -v -run '^TestScenarios$$' ./metaserver/internal/placement -table

# Records the CPU profile again, after a change of the data path.
.PHONY: profile
profile:
	bash scripts/profile.sh $(PROFILE)

# ---- tools -------------------------------------------------------------------------------------------

.PHONY: tools
tools: $(LAYER) $(GEN_TOOLS) $(TOOLS)/golangci-lint $(TOOLS)/ruff

.PHONY: clean
clean: ## remove bin/
	rm -rf bin

.PHONY: $(LAYER)
$(LAYER):
	@$(GO) build -o $@ ./internal/testsupport/layer

$(AXE):
	mkdir -p $(TOOLS) && cd $(TOOLS) && npm pack --silent axe-core@$(AXE_VERSION)
	tar -xzOf $(TOOLS)/axe-core-$(AXE_VERSION).tgz package/axe.min.js >$@.new
	echo '$(AXE_SHA256)  $@.new' | sha256sum --check --quiet
	mv $@.new $@

# $(call conda,directory,packages,programs) installs programs from conda-forge. Without micromamba, those in PATH are used.
conda = @if command -v micromamba >/dev/null; then \
	  micromamba create --quiet --yes --prefix $(TOOLS)/$(1) --override-channels --channel conda-forge $(2) >/dev/null && \
	  ln -sf $(addprefix $(1)/bin/,$(3)) $(TOOLS)/; fi
$(TOOLS)/ruff:
	$(call conda,python,ruff=$(RUFF_VERSION) mypy=$(MYPY_VERSION),mypy ruff)
$(TOOLS)/helm:
	$(call conda,kubernetes-helm,kubernetes-helm=$(HELM_VERSION),helm)

$(TOOLS)/protoc-gen-go:
	GOBIN=$(TOOLS) $(GO) install google.golang.org/protobuf/cmd/protoc-gen-go@$(PROTOC_GEN_GO_VERSION)
$(TOOLS)/protoc-gen-go-grpc:
	GOBIN=$(TOOLS) $(GO) install google.golang.org/grpc/cmd/protoc-gen-go-grpc@$(PROTOC_GEN_GO_GRPC_VERSION)
$(TOOLS)/protoc-gen-connect-openapi:
	GOBIN=$(TOOLS) $(GO) install github.com/sudorandom/protoc-gen-connect-openapi@$(CONNECT_OPENAPI_VERSION)
$(TOOLS)/oapi-codegen:
	GOBIN=$(TOOLS) $(GO) install github.com/oapi-codegen/oapi-codegen/v2/cmd/oapi-codegen@$(OAPI_CODEGEN_VERSION)
$(TOOLS)/nfpm:
	GOBIN=$(TOOLS) $(GO) install github.com/goreleaser/nfpm/v2/cmd/nfpm@$(NFPM_VERSION)
$(TOOLS)/versitygw:
	GOBIN=$(TOOLS) $(GO) install github.com/versity/versitygw/cmd/versitygw@$(VERSITYGW_VERSION)
$(TOOLS)/csi-sanity: test/platforms/sanity/go.mod
	$(GO) build -C test/platforms/sanity -o $@ github.com/kubernetes-csi/csi-test/v5/cmd/csi-sanity
$(TOOLS)/benchstat:
	GOBIN=$(TOOLS) $(GO) install golang.org/x/perf/cmd/benchstat@$(BENCHSTAT_VERSION)
# The linter refuses a module that needs a newer Go than the one that built it, so it is compiled here.
$(TOOLS)/golangci-lint:
	GOBIN=$(TOOLS) $(GO) install github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v$(GOLANGCI_LINT_VERSION)
