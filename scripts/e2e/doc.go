// Package e2e contains the end-to-end tests. They start bin/ashlar as a user would, and connect to it with common
// initiators and with the project's own. All of them need the build tag e2e. A test that needs no real process or other
// program belongs in test/scenario, which runs in virtual time.
//
//	host_test.go         libiscsi's tools and QEMU's block layer
//	vm_test.go           open-iscsi, ext4 and fio in a small Linux VM (see vm/)
//	vm_tools_test.go     sg3_utils in the VM
//	vm_bind_test.go      the commands that "volume bind" prints, in the VM and in QEMU
//	vm_multipath_test.go dm-multipath over two gateways, in the VM
//	ocfs2_test.go        OCFS2 and the fence agents in two VMs (make e2e-ocfs2)
//	handover_*_test.go   gateway handovers under libiscsi, QEMU and Linux, and the session state that they carry
//	volume_move_test.go  moves of volumes under QEMU, Linux, COMPARE AND WRITE and a host that outruns them
//	fault_*_test.go      killed and hung daemons, network partitions, and full or corrupt disks, under verified load
//	fault_history_test.go   linearizability of blocks that hosts share through two gateways
//	fault_trust_test.go, strangers_test.go   closed clusters (mutual TLS and tokens), set up by fleet_test.go
//	reset_test.go, modes_test.go, sanitize_test.go   LOGICAL UNIT RESET, mode pages and SANITIZE across two gateways
//	paths_test.go        ALUA states of two gateways
//	checks_test.go       valid and malformed protocol exchanges (initiator/checks, initiator/hostile)
//	selftest_test.go     "ashlar selftest" for each kind of host
//	conformance_test.go  libiscsi's iscsi-test-cu (make conformance)
//
// With -short, which "make test-system" passes, a test that calls long is skipped, and the others run fewer rounds.
//
// In a new test, wait for a condition with eventually. Sleep only to make a fault last, or to check that something
// does not happen. Measure a promised time limit with elapsed, which discounts stalls of the test machine.
//
// Environment:
//
//	E2E_BINARY          the binary under test (default bin/ashlar)
//	E2E_ORACLE=tgt      run the host and VM tests against Debian's tgtd instead
//	E2E_PORTAL, E2E_TARGET, E2E_LUN   run them against this logical unit, which is ERASED
//	E2E_CONFORMANCE     1 runs TestConformance; any other value is a regular expression that selects its tests
//	E2E_ROUNDS          rounds of TestFaultKillAll (default 4, or 2 with -short); clusters of TestFaultRestoreModel (default 1)
//	                    handovers of TestHandoverHosts (default 100, or 4 with -short); rounds of the tests of moves
//	E2E_OTHER_BINARY    the second build of TestHandoverHosts (default: this source with another version)
//	E2E_SEED            first seed of TestFaultRestoreModel (default 1)
//	E2E_SECONDS         duration of the load phases (each test has its own default)
//	E2E_RATE            runs TestStandbyLag with that many writes a second; E2E_MIB is the size of its volume (default 1024),
//	                    and E2E_FORMAT the format of its repository (default 2)
//	E2E_QUIET=1         the machine is otherwise idle: TestFaultBackground uses a larger volume and also checks p99
//	E2E_KEEP=1          keep the data directories
//	CHECKS              regular expression that selects checks of TestChecks by suite/title
//
// Against another target, tests that need ashlar's CLI or daemons are skipped. The others must pass there too, which
// exposes tests that demand more than the standards do.
package e2e
