// Package maintenance holds the planned work on machines: maintenance, the machine that is being upgraded, drains, and the
// shutdown of the cluster. It tells package topology which chunkservers and gateways that concerns, and gives the orders
// of a shutdown.
//
//	maintenance/ID        Window: the machine with that id is in maintenance
//	maintenance/upgrade   Window: the machine that the upgrade has claimed
//	shutdown/state        Shutdown: from its start until all machines are back
//	drain/ID              Drain: the machine with that id is being drained, or has been
//
// Invariants:
//
//   - All windows are in one zone, and there is no new one while the cluster is shutting down. One Writer checks and stores
//     them.
//   - Rebuilds are suspended for a bounded time. A window or a shutdown ends on the monotonic clock, even if etcd rejects
//     the deletion of its record. The wall clock only carries the time across failovers, and cannot lengthen a term's wait.
//   - Topology knows of the records before its first plan, and of a change before the call that made it returns.
//   - Each step of a shutdown follows from its record and the reports. A phase is stored before its orders are given, and
//     an order names the run of the supervisor, so it cannot stop a machine that was started since.
//   - No daemon stays stopped without a record that says so.
//   - A metadata restore deletes the windows and the shutdown.
package maintenance
