// Package hosts connects to real gateways with common initiators and with the project's own. The tests need the build tag e2e.
//
//	host_test.go          libiscsi's tools and QEMU's block layer
//	vm_test.go            open-iscsi, ext4 and fio in a small Linux VM (see test/vm)
//	vm_tools_test.go      sg3_utils and ddpt in the VM
//	vm_bind_test.go       the commands that "volume bind" prints, in the VM and in QEMU
//	script_*test.go       the scripts for ESXi and Windows in busybox and PowerShell, with stand-ins that really log in
//	vm_multipath_test.go  dm-multipath over two gateways, in the VM
//	vm_boot_test.go       Debian with its root on a volume, booted by the UEFI and iPXE of firmware_test.go
//	vm_leases_test.go     sanlock and sbd in two VMs, through the loss of a machine
//	vm_debian13_test.go   the tests that depend on the guest's software, again with Debian 13
//	handover_*_test.go    gateway handovers under libiscsi, QEMU and Linux, and the session state that they carry
//	volume_move_test.go   moves of volumes under QEMU, Linux, COMPARE AND WRITE and a host that outruns them
//	fill_test.go          volumes that are filled from LUNs of tgt; vm_cutover_test.go has the cut-over of a Linux host
//	reset_test.go         LOGICAL UNIT RESET across two gateways
//	paths_test.go         ALUA states of two gateways
//	checks_test.go        valid and malformed protocol exchanges (internal/testsupport/rig/initiator/checks and hostile)
//	selftest_test.go      "ashlar selftest" for each kind of host
//	conformance_test.go   libiscsi's iscsi-test-cu
//
// Environment, besides that of internal/testsupport/e2e:
//
//	E2E_ORACLE=tgt    run the tests against Debian's tgtd instead
//	E2E_PORTAL, E2E_TARGET, E2E_LUN   run them against this logical unit, which is ERASED
//	E2E_DEBIAN        12 or 13: the guest of all VM tests (default: 12, and 13 in TestVMDebian13)
//	E2E_CONFORMANCE   regular expression that selects tests of TestConformance
//	E2E_ROUNDS        handovers of TestHandoverHosts (default 100); rounds of the tests of moves
//	E2E_OTHER_BINARY  the second build of TestHandoverHosts (default: this source with another version)
//	CHECKS            regular expression that selects checks of TestChecks by suite/title
//
// Against another target, tests that need ashlar's CLI or daemons are skipped. The others must pass there too, which
// exposes tests that demand more than the standards do.
package hosts
