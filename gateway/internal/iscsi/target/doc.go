// Package target manages a gateway's exports and sessions: targets, their logical units, their access lists with CHAP
// secrets, and the session table. It owns no socket and starts no goroutine.
//
//	Apply(Config) ──► view (immutable, swapped whole) ◄── LookupTarget, Targets: every login and SendTargets
//	      │                 │
//	      │                 ├─ volume ID ─► lu.Unit     one per volume, shared by all its nexuses
//	      │                 └─ target ─► access list, LUNs
//	      ▼
//	session table: TSIH ─► Session ─► scsi.Nexus ─► scsi.LUNMap   one map per (target, initiator)
//
// A login uses an Env and results in a Session in the table. The portal then attaches a Control, through which the
// table closes the session when the initiator logs in again under the same name (reinstatement) or loses access, or
// when the target is removed or reset.
//
// Lock order: Registry.mu is taken before the locks of package scsi, and is never held while a Control is called.
package target
