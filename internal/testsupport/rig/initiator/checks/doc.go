// Package checks tests an iSCSI target with checks modeled on the published titles of interoperability suites. Each
// check sends its own PDUs, valid or not, with packages peer and wire, and verifies the responses against RFC 7143,
// 5048 and 7144.
//
//	login.go      login phase: stages, T bit, TSIH, StatSN, negotiation of each key
//	redirect.go   login phase: a target that has moved
//	feature.go    full feature phase: CmdSN and its window, NOP, logout, discovery, text
//	data.go       full feature phase: data in both directions
//	tasks.go      full feature phase: task management, multiple connections
//	chap.go       CHAP_A, I, C, N, R: valid, invalid, out of order, too big, too small, reflected
//	recovery.go   digest errors, SNACK and reassignment, if the target negotiates them
//	all.go        the list of all checks, including those of package hostile
//
// A check is skipped if the target does not support or negotiate the feature. Checks are independent of each other.
// The logical unit is ERASED.
package checks
