// Package host attaches volumes to a Linux host as multipath devices, with open-iscsi and multipath-tools. "ashlar host"
// and the CSI node use it. It knows nothing of the metaserver: a Spec has all that a login needs.
//
// Invariants:
//
//  1. The state file of a volume is written before the first change to the host, and removed after the last. Every step
//     is idempotent and starts from what the kernel reports, so a retry completes whatever a killed process has left.
//  2. One operation at a time changes a volume's attachment, across processes.
//  3. A device never gets paths under a second binding. Another host may have written to the volume in between, and this
//     host's queued and cached writes must not follow.
//  4. Only the multipath device is formatted, mounted or returned, and only disks with the volume's NAA are its paths.
//  5. A volume is formatted only if it was read and found blank, or holds the remains of our own unfinished mkfs.
//  6. Sessions, records, devices and mounts that this Manager does not own are never changed, and what it creates does not
//     change how other programs log in. It owns a session or a node record that has both a volume's iface and its target.
//  7. Secrets are in the state files and in open-iscsi's node records, both with mode 0600, and in no message or argument.
//  8. A guest's disk is hidden from udev before its first login, and until its device is gone.
//  9. The directory below a persistent mount is immutable from before the first login until the detach.
//
// The files are:
//
//	spec.go       the types that callers use
//	host.go       Manager: attach, detach and show
//	repair.go     reconciliation and resizing
//	state.go      state files and locks
//	paths.go      choosing the portals
//	iscsi.go      logins and logouts
//	records.go    iface records and node records
//	discover.go   SendTargets
//	multipath.go  the multipath device
//	guest.go      hiding a guest's disk from udev
//	mount.go      mounting and growing file systems
//	mountpoint.go protecting the directory below a persistent mount
//	format.go     deciding whether a volume is blank, and mkfs
//	sysfs.go      reading the kernel's state
//	system.go     running tools, in the namespaces of their daemons
package host
