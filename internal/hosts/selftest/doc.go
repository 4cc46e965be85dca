// Package selftest checks whether an iSCSI target is suitable for a given kind of host. It logs in as Windows, VMware
// ESXi or Linux does, and runs the checks that their vendors publish. Each failure comes with its consequence for that
// host.
//
//	selftest.go           Run, its options and its report
//	profiles.go           the checks of each kind of host
//	probe*.go, url.go     the host that the checks imitate: its sessions, its commands, the blocks that it may write
//	check_session.go      login, discovery, digests, ping, task management
//	check_identity.go     INQUIRY, VPD pages 00h 80h 83h B1h, LUN 0
//	check_alua.go         REPORT TARGET PORT GROUPS, all portals
//	check_reservation.go  PERSISTENT RESERVE, RESERVE(6)
//	check_capacity.go     READ CAPACITY, mode and log pages, ordinary reads and writes
//	check_provision.go    VPD pages B0h B2h, UNMAP, WRITE SAME, GET LBA STATUS
//	check_atomic.go       COMPARE AND WRITE, and its use as a heartbeat
//	check_copy.go         EXTENDED COPY, tokens (ODX)
//
// The package works with any target: its initiator (internal/initiator/wire) shares no code with the gateway. Checks
// that change data or reservations run only if the caller allows writes, and write only the allowed blocks.
package selftest
