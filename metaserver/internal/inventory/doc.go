// Package inventory remembers what runs on each machine, and which hosts are logged in at each gateway. The status
// needs both when the machine is gone, and the active metaserver may have gone with it. It also directs the probes between
// the machines, whose results are in memory only (links.go). So are the reports of the disk agents (disks.go), and
// the drives that they should add (disk_additions.go).
//
//	inventory/ID                   Record: what is known of the machine with that id
//	path/TARGET INITIATOR          the gateways at which the initiator has a session with the target, and
//	                               which of them may be its optimized path
//	holder/TARGET INITIATOR        the gateways at which the initiator has logged in and not out (see Holders)
//
// Invariants:
//
//   - Reports change memory only, and never wait for etcd. Run stores the changes, and retries while etcd rejects them.
//   - The records are a cache. Reports replace them, and backups omit them. Backups do have the holders, because no
//     report brings back a host without a connection.
//   - Only a report removes a daemon or a path from its record; silence does not. The exceptions are an administrator's
//     removal of the machine, metaserver or gateway, and a host that logs out of another session (see Paths).
//   - Orders for supervisors are in memory only. Whoever gives one stores its id first, and gives it again in each term.
//   - All text from reports is printable and of bounded length.
package inventory
