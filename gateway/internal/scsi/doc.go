// Package scsi is the gateway's device server. It executes the commands of direct access block devices as defined by
// SAM-5, SPC-4 and SBC-3, and does not depend on iSCSI, sockets or clocks.
//
//	 Nexus (one per session)          LUNMap (one per target and initiator)
//	    │  Execute(ctx, *Command)        │  LUN ─► Mapping{lu.Unit, Backend, …}
//	    ▼                                ▼
//	attachment (I_T_L nexus: unit attentions, reservations, read-only flag)
//	    │
//	    ▼
//	command table ─► one file per command ─► blockDevice ─► backend.Backend (volume, in bytes)
//	                                             │
//	                                          lu.Unit (identity, capacity, limits; shared by every nexus)
//
// # Files
//
// operations.go is the table of all commands. Each command, or family of commands that share code, is in a file named
// after it, together with its parameter formats: UNMAP is in unmap.go, READ(6) to READ(16) are in read.go. A command
// that is not in the table fails with ILLEGAL REQUEST, INVALID COMMAND OPERATION CODE.
//
//	operation.go             the checks that all commands share; Classify
//	operation_list.go        lookup of a CDB in the table
//	reservation.go           checks commands against the reservations, and restarts them after a change
//	reservation_conflict.go  which commands conflict with a reservation
//	block_device.go          block ranges on the Backend
//	failure.go               sense data for the errors of a Backend
//	nexus.go lunmap.go       the logical units of a session, resets
//	task_management.go       the device server's part of task management
//	other_targets.go         the logical units of other targets, for copies
//	arrival.go               what a command is bound to while it waits
//	cost.go                  what commands cost under the limit of a volume
//	try.go                   the non-blocking fast path
//
// # Execution
//
// Nexus.Execute runs one command to completion on the calling goroutine. Any number of commands may run concurrently,
// even on one logical unit, and the data path takes no lock. Classify reports from the CDB alone whether a command may
// block in the Backend.
//
// A command passes these checks, in order:
//
//   - The logical unit is present and the operation code is known.
//   - No unit attention is pending and no SANITIZE is unfinished.
//   - The CDB is long enough, and its NACA and reserved bits are zero.
//   - The logical unit is not write-protected.
//
// The command's own checks and the Backend follow.
//
// All multi-byte integers are big-endian. A CDB (SPC-4 4.2) consists of an opcode, command-specific bytes and a CONTROL
// byte. Bytes after the CDB's own length are padding and are ignored:
//
//	READ(10)   28 | RDPROTECT DPO FUA RARC FUA_NV . | LBA(4) | GROUP | LENGTH(2) | CONTROL
//	READ(16)   88 | RDPROTECT DPO FUA RARC FUA_NV . | LBA(8) | LENGTH(4) | GROUP | CONTROL
//
// # Subpackages
//
//	lu                   the logical unit, with the state that all its nexuses share
//	thirdparty           copies between logical units
//	sam, sense           LUNs, status codes, task management functions; sense data
//	vpd, mode            parameter data that other packages need too
package scsi
