// Package target manages the exports of a gateway: targets, their logical units, the initiators that may use them
// with their secrets, and the sessions. It owns no socket and runs no goroutine.
//
//	Apply(Config) ──► view (immutable, swapped whole) ◄── LookupTarget, Targets: every login and SendTargets
//	      │                 │
//	      │                 ├─ volume ID ─► lu.Unit     one per volume, shared by all its nexuses
//	      │                 └─ target ─► access list, LUNs
//	      ▼
//	session table: TSIH ─► Session ─► scsi.Nexus ─► scsi.LUNMap   one map per (target, initiator)
//
// A login uses an Env, which ends with a Session in the table. The portal then attaches a Control, through which
// the table closes the session. It does so in four cases: the initiator logs in again under the same name
// (reinstatement), loses its access, the target is removed, or the target is reset.
//
// Lock order: Registry.mu is taken before the locks of package scsi and never while a Control is called.
package target
