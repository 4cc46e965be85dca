# Run "make" to list the targets.
#
# "make test" needs only Go. "make test-all" also runs the other layers, which CONTRIBUTING.md describes. All pass -short
# to go test; SHORT= runs them at full size. A layer that exceeds its time budget is killed and fails. The budgets allow
# for two slow cores and cold caches, and for layers that get only the CPU time that the tests of real processes leave.
SHORT        ?= -short
UNIT_BUDGET  ?= $(if $(SHORT),30m,45m)
LINT_BUDGET  ?= 45m
RACE_BUDGET  ?= $(if $(SHORT),45m,120m)
SIM_BUDGET   ?= $(if $(SHORT),20m,60m)
FAULT_BUDGET ?= $(if $(SHORT),22m,120m)
E2E_BUDGET   ?= $(if $(SHORT),18m,180m)
TIMED_BUDGET ?= 30m
ROOT_BUDGET  ?= $(if $(SHORT),15m,150m)

MAKEFLAGS += --no-print-directory
GO      ?= go
MODULE  := github.com/ashlar-storage/ashlar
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
GOLANGCI_LINT_VERSION      := v2.15.0
BENCHSTAT_VERSION          := v0.0.0-20260929162123-406019bb8b68
NFPM_VERSION               := v2.48.0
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

SYSTEM_TOOLS := $(AXE) $(TOOLS)/csi-sanity $(TOOLS)/versitygw

# The packages of the race layer. scripts/lint only reads files. A whole cluster takes five times the CPU time there, so
# -short leaves out CLUSTER_PKGS. Their daemons also run in the tests of the metaserver and of the commands.
CLUSTER_PKGS = %/maintenance %/scenario %/life %/testcluster %/transcript %/csicmd %/proxmox
RACE_PKGS    = $(filter-out %/scripts/lint $(if $(SHORT),$(CLUSTER_PKGS)),$(shell $(GO) list ./...))
# The packages whose tests run daemons or connections against the real clock. "make test-all" does not run them beside
# other layers.
REAL_TIME_PKGS = $(addprefix $(MODULE)/,chunkserver chunkserver/internal/multiraft chunkserver/internal/peernet \
                 cmd/ashlar internal/admin/dev internal/machine $(addprefix internal/machine/,daemon etcdmember setup) gateway \
                 gateway/internal/iscsi/portal metaserver/internal/election storage/metaclient storage/stream)

# The simulations: tests that draw operations and faults from a seed, and compare the result with a model or check the
# history. "make test" runs them with fixed seeds, and "make sim" repeats them.
#   storage/raftlog                 operations; a crash at every write and sync
#   storage/blockstore              operations, crashes, power cuts; its allocator
#   storage/volume                  links that lose, delay and duplicate messages; leaders that move
#   chunkserver/internal/copyset    replicas that apply the same log, one of which restarts
#   chunkserver/internal/multiraft  power cuts; lost messages, partitions and moved leaders, checked for linearizability
#   chunkserver/internal/sim        whole clusters with snapshots and clones: crashes, partitions, pauses, slow disks; every
#                                   crash point of a short run; deliberate bugs, each of which must be found
#   chunkserver/internal/sim/hosts  hosts that share a volume through two gateways, and deliberate bugs
#   gateway/internal/iscsi/session  random PDUs
# SIM_SEED is added to the seeds of storage/volume and copyset, and is the first seed of sim. session draws a new seed for
# each run, and multiraft depends on real time and scheduling. The other seeds are fixed.
SEEDED_PKGS = $(addprefix ./,storage/volume chunkserver/internal/copyset chunkserver/internal/sim \
              chunkserver/internal/sim/hosts gateway/internal/iscsi/session metaserver/internal/placement)
SIM_PKGS  = $(SEEDED_PKGS) ./storage/raftlog ./storage/blockstore/... ./chunkserver/internal/multiraft
SIM_RUN   = ^Test(Crash.*|Model|AllocatorModel|MoveKeepsContentAndSpace|AgainstModel|CompareAndWriteTakesEffectOnce|Replicas|PowerCut|Linearizable|Random|Sim.*|Hosts.*)$$
SIM_COUNT ?= 20

# The packages with tests of real processes.
SYSTEM_PKGS = ./scripts/e2e ./scripts/e2e/browser
E2E_PKGS    = $(SYSTEM_PKGS) ./scripts/e2e/machines

# The stamp becomes the version: see internal/machine/daemon/version.go. It is empty outside a git clone.
STAMP ?= $(shell test -e .git && commit=$$(git log -1 --no-show-signature --format=%H,%ct 2>/dev/null) && \
  echo "$$(git describe --tags --match 'v[0-9]*' 2>/dev/null),$$commit$$(test -z "$$(git status --porcelain)" || echo ,dirty)")
LDFLAGS = $(addprefix -X github.com/ashlar-storage/ashlar/internal/machine/daemon.stamp=,$(STAMP))

.DEFAULT_GOAL := help
.PHONY: help
help: ## list the targets
	@awk -F ':.*## ' '/^[a-z0-9_-]+:.*## / { printf "  %-14s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

# ---- build and run -----------------------------------------------------------------------------------

# Packages and "make bench" are optimized with a CPU profile. Other builds are not, because that takes minutes.
PROFILE := packaging/cpu.pgo
PGO     ?= off
.PHONY: build
build: ## build bin/ashlar (PGO=packaging/cpu.pgo optimizes it as in a package)
	$(GO) build -pgo=$(PGO) -ldflags '$(LDFLAGS)' -o bin/ashlar ./cmd/ashlar

ARCH ?= amd64 arm64
DIST ?= bin/dist
.PHONY: package
package: $(TOOLS)/nfpm ## build .deb, .rpm and .tar.gz with checksums in bin/dist (ARCH=amd64 or arm64 selects; see packaging/README.md)
	GO='$(GO)' LDFLAGS='$(LDFLAGS)' bash packaging/build.sh '$(DIST)' $(ARCH)

.PHONY: image
image: ## build the CSI driver's container image as a tar file in bin/dist (IMAGE=NAME:TAG names it; see docs/kubernetes.md)
	for arch in $(if $(filter file,$(origin ARCH)),$$($(GO) env GOHOSTARCH),$(ARCH)); do GO='$(GO)' LDFLAGS='$(LDFLAGS)' \
	  bash packaging/image/build.sh --name '$(IMAGE)' --arch $$arch --output '$(DIST)'/ashlar-image_$$arch.tar || exit 1; done

# Without KEY the script only reports that, and needs no tools.
.PHONY: release
release: DIST = bin/release
release: $(if $(KEY),$(TOOLS)/nfpm $(TOOLS)/helm) ## write packages, apt and dnf repositories, image, chart and wheel to bin/release, signed with the GnuPG key KEY
	@GO='$(GO)' LDFLAGS='$(LDFLAGS)' bash packaging/release.sh '$(DIST)' "$$KEY"

.PHONY: run
run: build ## build and run a whole cluster on this machine in the foreground (ashlar dev)
	exec bin/ashlar dev $(ARGS)

.PHONY: gen
gen: $(TOOLS)/protoc-gen-go $(TOOLS)/protoc-gen-go-grpc ## make the Go code of api/**/*.proto (needs protoc)
	bash scripts/gen.sh

# The tests that check the generated files also write them: see internal/testsupport/reference.
REFERENCE_PKGS = $(dir $(shell find . -path ./scripts/e2e/cache -prune -o -name reference_test.go -print))
.PHONY: reference alarms
reference: ## generate docs/reference and packaging/ashlar.rules.yml from the code
	$(GO) test -vet=off -count=1 -tags $(TAGS) -run '^TestReference' $(REFERENCE_PKGS) -reference.write
alarms: reference

.PHONY: api
api: ## store the Go API of a release, which later code has to keep (RELEASE=name; FROM=DIR with the source of an earlier one)
	$(if $(RELEASE),,$(error name the release: make api RELEASE=0.5.0))
	$(GO) test -count=1 -tags lint ./scripts/lint -run '^TestAPI$$' -api.store '$(RELEASE)' -api.from '$(abspath $(FROM))'

.PHONY: picture
picture: build $(AXE) ## make docs/console.png, the picture in the README (needs Chromium)
	E2E_PICTURE=$(CURDIR)/docs/console.png $(GO) test -count=1 -tags e2e -run '^TestPicture$$' ./scripts/e2e/browser

.PHONY: fmt
fmt: $(TOOLS)/golangci-lint ## format the Go code as gofumpt does, which make lint asks for
	$(TOOLS)/golangci-lint fmt ./...

# ---- tests -------------------------------------------------------------------------------------------

# $(call layer,name,budget) runs the "go test -json" that follows it, and adds its counts to RESULTS.
layer = $(LAYER) -name $(1) -budget $(2) -results $(RESULTS) --
# $(call each,arguments) runs make with each argument in turn, also after a failure.
each = status=0; for arguments in $(1); do $(MAKE) $$arguments || status=1; done; [ $$status = 0 ]
# go vet runs in the lint layer.
GO_TEST = $(GO) test -json $(SHORT) -vet=off -count=1

# Many packages wait part of the time, so "make test" runs two more of them at once than there are cores.
PARALLEL ?= $(shell echo $$(($$(nproc) + 2)))

.PHONY: test
test: $(LAYER) ## the tests that need only Go: all packages, simulations, whole clusters and the repository's rules
	@rm -f $(RESULTS)
	@ASHLAR_TEST_STRICT= $(call layer,test,$(UNIT_BUDGET)) $(GO_TEST) -p $(PARALLEL) -tags $(TAGS) -timeout $(UNIT_BUDGET) ./... \
	  || { $(LAYER) -sum $(RESULTS); exit 1; }
	@printf '%s\n' '' 'These layers did not run:' \
	  '  make lint         linters, generated code and API compatibility; needs protoc' \
	  '  make test-race    the same tests with the race detector; needs gcc' \
	  '  make test-sim     the simulations with other seeds' \
	  '  make test-system  real processes with faults, libiscsi, QEMU, a VM and a browser; needs make test-deps' \
	  '  make test-root    installed machines in namespaces, and loop devices; needs make test-deps and root' \
	  'make test-all installs what they need and runs everything (Debian 12 or later, as root).'

.PHONY: test-all
test-all: ## make test, then install what the other layers need and run them; the last line is a summary (needs root)
	+@$(call each,test test-others)

# The tests of real processes have time limits, which they miss on two cores beside more than one other layer at full size.
# So two layers run at a time, and "make test-race SHORT=" is a separate command. The longest layer starts first.
.PHONY: test-long test-timed test-long-foreground test-long-background
test-long: test-deps ## test, test-sim, test-system and test-root with the long tests, and with all seeds and rounds (needs root)
	+@$(call each,'SHORT= test' 'SHORT= test-timed' 'SHORT= -k -j2 test-long-foreground test-long-background'); \
	  passed=$$?; $(LAYER) -sum $(RESULTS) && exit $$passed
test-long-foreground:
	@$(MAKE) -k -j2 test-e2e test-fault test-root E2E_SKIP='$(E2E_SKIP)|$(TIMED_RUN)'
test-long-background:
	@nice -n 15 $(MAKE) test-sim

# These tests of test-e2e measure a pause or a rate, so test-long runs them alone. Linux can divide the CPU evenly between
# sessions (autogroup), and each machine of test-root is a session. Beside them, a gateway may get only an eighth of a core.
TIMED_RUN = ^Test(Handover|VolumeMove|Limit|Paths|Reset|MultipathIO)
test-timed: installed build $(LAYER) $(SYSTEM_TOOLS)
	@$(call layer,timed,$(TIMED_BUDGET)) $(GO_TEST) -p 1 -tags e2e -run '$(TIMED_RUN)' -timeout $(TIMED_BUDGET) $(SYSTEM_PKGS)

# The tests of real processes wait much of the time. What does not depend on the real clock runs beside them at a low
# priority, and its output follows theirs. The summary includes the preceding "make test".
.PHONY: test-others test-beside test-foreground test-background
test-others: test-deps $(LAYER)
	+@$(call each,test-beside test-race-real-time); passed=$$?; $(LAYER) -sum $(RESULTS) && exit $$passed
test-beside:
	@$(MAKE) -k -j2 test-foreground test-background; status=$$?; cat bin/test-background.log; exit $$status
# The first two layers mostly wait, and share no ports.
test-foreground:
	@$(MAKE) -k -j2 test-fault test-root; status=$$?; $(MAKE) test-e2e && exit $$status
test-background:
	+@nice -n 15 sh -c '$(call each,test-race-virtual-time lint test-sim)' >bin/test-background.log 2>&1

.PHONY: test-deps
test-deps: ## install the Debian packages and tools of the other layers, and build the test VM (FOR=GROUP: see scripts/test-deps.sh)
	@bash scripts/test-deps.sh $(FOR)
	@$(MAKE) -s $(SYSTEM_TOOLS)

.PHONY: lint
lint: tools ## golangci-lint, ruff, mypy, generated code, go.mod, Go API compatibility and the repository's rules
	@$(call layer,lint,$(LINT_BUDGET)) $(GO_TEST) -tags lint -timeout $(LINT_BUDGET) ./scripts/lint

# By default, the race detector sleeps for a second at the end of each package.
race = $(call layer,$(1),$(RACE_BUDGET)) env CGO_ENABLED=1 GORACE=atexit_sleep_ms=20 \
  $(GO_TEST) -race -shuffle=on -tags $(TAGS) -timeout $(RACE_BUDGET) $(2)
.PHONY: test-race test-race-virtual-time test-race-real-time
test-race: $(LAYER) ## the packages of make test with the race detector, in random order (needs gcc)
	+@$(call each,test-race-virtual-time test-race-real-time)
# The timers of a synctest bubble share one context of the race detector, which crashes if two threads run them at once
# (golang/go#78156). So these tests get one thread. The detector does not need real parallelism to see a race.
test-race-virtual-time: $(LAYER)
	@$(call race,race,-cpu 1 $(filter-out $(REAL_TIME_PKGS),$(RACE_PKGS)))
	@CGO_ENABLED=1 $(GO) list -e -export -test -race -tags $(TAGS) $(REAL_TIME_PKGS) >/dev/null # compiles the rest in advance
test-race-real-time: $(LAYER)
	@$(call race,race-clock,$(REAL_TIME_PKGS))

.PHONY: test-sim
test-sim: $(LAYER) ## the simulations with other and more seeds than in make test (SIM_SEED selects them)
	@$(call layer,simulation,$(SIM_BUDGET)) env SIM_SEED=$(or $(SIM_SEED),1000) \
	  $(GO_TEST) -tags $(TAGS) -timeout $(SIM_BUDGET) -run '$(SIM_RUN)' $(SEEDED_PKGS)

E2E_SKIP = ^TestFault
.PHONY: test-system test-fault test-e2e
test-system: installed ## real processes: test-fault and test-e2e (needs make test-deps; a few tests need root)
	+@$(call each,test-fault test-e2e)
test-fault: installed build $(LAYER) $(SYSTEM_TOOLS) ## kill, stop and restart real processes, and break disks, under verified load
	@$(call layer,faults,$(FAULT_BUDGET)) $(GO_TEST) -p 1 -tags e2e -run '^TestFault' -timeout $(FAULT_BUDGET) $(SYSTEM_PKGS)
test-e2e: installed build $(LAYER) $(SYSTEM_TOOLS) ## libiscsi and QEMU on this host, open-iscsi in a Linux VM, the console in Chromium
	@$(call layer,e2e,$(E2E_BUDGET)) env E2E_CONFORMANCE=1 $(GO_TEST) -tags e2e -skip '$(E2E_SKIP)' -timeout $(E2E_BUDGET) $(SYSTEM_PKGS)

# The first three packages have tests that "make test" skips for an ordinary user.
.PHONY: test-root
test-root: root installed build $(LAYER) $(SYSTEM_TOOLS) ## installed machines in namespaces, loop devices and file owners (needs make test-deps and root)
	@$(call layer,root,$(ROOT_BUDGET)) $(GO_TEST) -p 1 -tags e2e -timeout $(ROOT_BUDGET) \
	  ./storage/trust ./internal/hosts/host ./internal/machine/setup ./scripts/e2e/machines

.PHONY: root installed
root:
	@[ "$$(id -u)" = 0 ] || { echo 'make test-root needs root' >&2; exit 1; }
installed:
	@bash scripts/test-deps.sh --check

.PHONY: test-package
test-package: ## not in make test-all: inspect the packages, then install, reboot, upgrade and remove in a VM with systemd
	@bash scripts/test-deps.sh --check package
	MAKE='$(MAKE)' bash scripts/e2e/vm/test-package.sh

.PHONY: test-release
test-release: ## not in make test-all: make release, its repositories and go install; apt upgrades release 0.4.0 in that VM
	@bash scripts/test-deps.sh --check release
	MAKE='$(MAKE)' GO='$(GO)' TOOLS='$(TOOLS)' bash scripts/e2e/vm/test-release.sh

.PHONY: test-encryption
test-encryption: ## not in make test-all: encrypted disks through kills, a power cut and a reinstallation, in a VM with systemd
	@bash scripts/test-deps.sh --check package
	MAKE='$(MAKE)' bash scripts/e2e/vm/test-encryption.sh

# $(call find-test,tags,packages) fails if RUN matches no test. The part of RUN before a slash is the test, the rest its subtests.
find-test = $(if $(RUN),@$(GO) test -vet=off -tags $(1) -list '$(firstword $(subst /, ,$(RUN)))' $(2) | grep -q ^Test \
	  || { echo 'RUN=$(RUN) matches no test in: $(2)' >&2; exit 1; })

# With -p 1 the output of several packages appears while they run.
.PHONY: e2e
e2e: build $(SYSTEM_TOOLS) ## the end-to-end and fault tests with their output (RUN=regexp selects)
	$(call find-test,e2e,$(E2E_PKGS))
	$(GO) test -v -count=1 -p 1 -tags e2e -timeout 150m -run '$(or $(RUN),.)' $(E2E_PKGS)

.PHONY: e2e-kubernetes
e2e-kubernetes: build ## not in make test-all: the CSI driver and its chart with a real Kubernetes (needs root; RUN=regexp selects)
	@bash scripts/test-deps.sh --check kubernetes
	GO='$(GO)' bash scripts/e2e/kubernetes/run.sh '$(RUN)'

.PHONY: e2e-proxmox
e2e-proxmox: installed build ## the Proxmox VE plugin in two VMs, against a stand-in for Proxmox's modules (needs root; RUN=regexp selects)
	$(GO) test -v -count=1 -tags e2e -timeout 90m -run '$(or $(RUN),^TestProxmox)' ./scripts/e2e

.PHONY: e2e-openstack
e2e-openstack: build ## not in make test-all: the Cinder driver with Debian's Cinder and os-brick (needs root; RUN=regexp selects)
	@bash scripts/test-deps.sh --check openstack
	E2E_OPENSTACK=1 $(GO) test -v -count=1 -tags e2e -timeout 60m -run '$(or $(RUN),^TestOpenStack)' ./scripts/e2e

.PHONY: e2e-libvirt
e2e-libvirt: build ## not in make test-all: docs/libvirt.md with real libvirt daemons and a guest that is live-migrated (needs root)
	@bash scripts/test-deps.sh --check libvirt
	$(GO) test -v -count=1 -tags e2e,libvirt -timeout 40m -run '^TestLibvirt' ./scripts/e2e/machines

.PHONY: e2e-ocfs2
e2e-ocfs2: build ## not in make test-all: docs/ocfs2.md with OCFS2, fence_mpath and fence_scsi in two VMs, while daemons are killed
	@bash scripts/test-deps.sh --check ocfs2
	E2E_OCFS2=1 $(GO) test -v -count=1 -tags e2e -timeout 90m -run '^TestOCFS2$$' ./scripts/e2e

.PHONY: soak-life
soak-life: ## random lives of a cluster in virtual time, for LIFE_TIME (1h) from LIFE_SEED on (the clock); failures stay in bin/life
	@mkdir -p bin/life
	$(GO) test -v -count=1 -tags $(TAGS) -timeout 0 -run '^TestSoak$$' ./test/life -life.dir '$(CURDIR)/bin/life' \
	  -life.time $(or $(LIFE_TIME),1h) -life.seed $(or $(LIFE_SEED),$$(date +%s)) -life.with '$(LIFE_WITH)'

.PHONY: soak-restore
soak-restore: build ## random operations and metadata restores against a model, on E2E_ROUNDS clusters (20) from E2E_SEED on
	E2E_ROUNDS=$(or $(E2E_ROUNDS),20) $(GO) test -v -count=1 -tags e2e -timeout 0 -run '^TestFaultRestoreModel$$' ./scripts/e2e

.PHONY: soak-backup
soak-backup: build $(TOOLS)/versitygw ## random operations on volumes and backups against a model, on E2E_ROUNDS clusters (20) from E2E_SEED on
	E2E_ROUNDS=$(or $(E2E_ROUNDS),20) $(GO) test -v -count=1 -tags e2e -timeout 0 -run '^TestFaultBackupModel$$' ./scripts/e2e

.PHONY: soak-capacity
soak-capacity: build ## disks that fill, arrive, fail and change zones at random, on E2E_ROUNDS clusters (10) from E2E_SEED on
	E2E_ROUNDS=$(or $(E2E_ROUNDS),10) $(GO) test -v -count=1 -tags e2e -timeout 0 -run '^TestFaultCapacityModel$$' ./scripts/e2e

.PHONY: drill
drill: build $(TOOLS)/versitygw ## lose a site, promote the standby and fail back: under dependent writes, and with PostgreSQL in the VM; then the standby's lag at E2E_RATE writes a second (500)
	@bash scripts/test-deps.sh --check drill
	E2E_POSTGRES=1 $(GO) test -v -count=1 -tags e2e -timeout 60m -run '^Test(FaultStandbyDrill|StandbyPostgreSQL)$$' ./scripts/e2e
	E2E_RATE=$(or $(E2E_RATE),500) $(GO) test -v -count=1 -tags e2e -timeout 60m -run '^TestStandbyLag$$' ./scripts/e2e

.PHONY: soak-handover
soak-handover: build ## E2E_ROUNDS gateway handovers (100) under verified load from libiscsi, QEMU and Linux, each with one path
	$(GO) test -v -count=1 -tags e2e -timeout 0 -run '^TestHandoverHosts$$' ./scripts/e2e

.PHONY: sim
sim: ## the simulations, SIM_COUNT times (20), each with another seed from SIM_SEED on (the clock); RUN=regexp selects
	$(call find-test,$(TAGS),$(SIM_PKGS))
	@seed=$(or $(SIM_SEED),$$(date +%s)); for i in $$(seq $(SIM_COUNT)); do \
	  echo "=== round $$i of $(SIM_COUNT): make sim SIM_COUNT=1 SIM_SEED=$$seed repeats it"; \
	  SIM_SEED=$$seed $(GO) test -v -count=1 -tags $(TAGS) -timeout 60m -run '$(or $(RUN),$(SIM_RUN))' $(SIM_PKGS) || exit 1; \
	  seed=$$((seed + 1000)); done

.PHONY: fuzz
fuzz: ## each fuzz target for FUZZTIME (default 30s; RUN=regexp selects)
	bash scripts/fuzz.sh '$(or $(FUZZTIME),30s)' '$(or $(RUN),.)'

.PHONY: conformance
conformance: build ## libiscsi's iscsi-test-cu, each test alone, with a table
	E2E_CONFORMANCE=1 $(GO) test -v -count=1 -tags e2e -timeout 60m -run '^TestConformance$$' ./scripts/e2e

.PHONY: profile
profile: ## record packaging/cpu.pgo again, after a change of the data path
	GO='$(GO)' bash scripts/profile.sh $(PROFILE)

.PHONY: bench
bench: PGO = $(PROFILE)
bench: build ## measure against Debian's tgt, and with ARGS='-other FILE' against another build (ARGS: see scripts/bench)
	$(GO) run ./scripts/bench $(ARGS)

PARTS  = ^Benchmark(Append|AppendCPU|Write4K|Write1M|Read4K|Read1M|Checksum)$$
COUNT ?= 8
.PHONY: bench-parts
bench-parts: $(TOOLS)/benchstat ## measure log append, apply, read and CRC alone, COUNT times (BEFORE=FILE: compare with its runs)
	$(GO) test -run xxx -bench '$(PARTS)' -benchtime 0.3s -count $(COUNT) ./storage/raftlog ./storage/blockstore | tee bin/bench-parts.txt
	$(TOOLS)/benchstat $(BEFORE) bin/bench-parts.txt

.PHONY: bench-large
bench-large: ## measure writes and a restart on a small and a large fragmented disk (ARGS: see BenchmarkLarge in storage/blockstore)
	@mkdir -p bin
	$(GO) test -run xxx -bench '^BenchmarkLarge$$' -benchtime 1x -timeout 0 ./storage/blockstore -args $(ARGS) >bin/bench-large.txt || { cat bin/bench-large.txt; exit 1; }
	@awk '/^BenchmarkLarge\/.*-ms/ { sub(/.*=/, "", $$1); sub(/-.*/, "", $$1); head = head sprintf("%12s", $$1); \
		for (i = 3; i < NF; i += 2) { if (!($$(i+1) in row)) unit[n++] = $$(i+1); row[$$(i+1)] = row[$$(i+1)] sprintf("%12s", $$i) } } \
		END { print head; for (i = 0; i < n; i++) print row[unit[i]] "  " unit[i] }' bin/bench-large.txt

.PHONY: bench-engine
bench-engine: ## measure the iSCSI engine alone, over memory, beside tgt and gotgt (ARGS: see scripts/bench)
	$(GO) build -o bin/ramtarget ./gateway/ramtarget
	$(GO) build -o bin/gotgt ./scripts/bench/gotgt
	$(GO) run ./scripts/bench -engine -o bin/bench-engine.jsonl $(ARGS)

.PHONY: bench-scale
bench-scale: build ## measure a cluster with thousands of volumes and sessions (ARGS: see scripts/bench/scale)
	$(GO) run ./scripts/bench/scale $(ARGS)

.PHONY: bench-scheduler
bench-scheduler: ## simulate the scheduler on 3 to 1,100 disks, and print convergence, bytes copied and CPU time
	$(GO) test -count=1 -v -run '^TestScenarios$$' ./metaserver/internal/placement -table

.PHONY: bench-snapshots
bench-snapshots: build ## measure the pause of a cut and the cost of snapshots (ARGS: see scripts/bench/snapshots)
	$(GO) run ./scripts/bench/snapshots $(ARGS)

.PHONY: bench-clones
bench-clones: build ## measure 100 clones of one image beside a volume of its own (ARGS: see scripts/bench/clones)
	$(GO) run ./scripts/bench/clones $(ARGS)

.PHONY: bench-rebuild
bench-rebuild: build ## measure the rebuild of a replaced disk, idle and under load (ARGS: see scripts/bench/rebuild)
	$(GO) run ./scripts/bench/rebuild $(ARGS)

.PHONY: bench-backup
bench-backup: build $(TOOLS)/versitygw ## measure backups and restores beside restic, and exports, imports and moves (ARGS: see scripts/bench/backup)
	$(GO) run ./scripts/bench/backup $(ARGS)

.PHONY: bench-handover
bench-handover: build ## measure the pause of a gateway handover: idle, under load and with 1,000 sessions (ARGS: see scripts/bench/handover)
	$(GO) run ./scripts/bench/handover $(ARGS)

# ---- quality -----------------------------------------------------------------------------------------

.PHONY: check
check: $(TOOLS)/golangci-lint ## before a commit: lint and short unit tests of the changed packages
	bash scripts/check.sh

# ---- tools -------------------------------------------------------------------------------------------

.PHONY: tools
tools: $(LAYER) $(TOOLS)/protoc-gen-go $(TOOLS)/protoc-gen-go-grpc $(TOOLS)/golangci-lint $(TOOLS)/ruff ## build the pinned tools of make lint and make gen into bin/tools

.PHONY: vm
vm: ## build the end-to-end tests' Linux VM if it is not there (needs root; see scripts/e2e/vm)
	bash scripts/e2e/vm/build.sh

.PHONY: clean
clean: ## remove what was built (bin/); the VM stays in scripts/e2e/cache
	rm -rf bin

.PHONY: $(LAYER)
$(LAYER):
	@$(GO) build -o $@ ./scripts/layer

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
$(TOOLS)/nfpm:
	GOBIN=$(TOOLS) $(GO) install github.com/goreleaser/nfpm/v2/cmd/nfpm@$(NFPM_VERSION)
$(TOOLS)/versitygw:
	GOBIN=$(TOOLS) $(GO) install github.com/versity/versitygw/cmd/versitygw@$(VERSITYGW_VERSION)
$(TOOLS)/csi-sanity: scripts/e2e/sanity/go.mod
	$(GO) build -C scripts/e2e/sanity -o $@ github.com/kubernetes-csi/csi-test/v5/cmd/csi-sanity
$(TOOLS)/benchstat:
	GOBIN=$(TOOLS) $(GO) install golang.org/x/perf/cmd/benchstat@$(BENCHSTAT_VERSION)
$(TOOLS)/golangci-lint:
	GOBIN=$(TOOLS) $(GO) install github.com/golangci/golangci-lint/v2/cmd/golangci-lint@$(GOLANGCI_LINT_VERSION)
