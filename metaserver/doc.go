// Package metaserver is the composition root of the metaserver, which stores the cluster's metadata in etcd: volumes,
// targets, access lists, chunkservers and copysets. It also decides which chunkservers hold the replicas of each
// copyset. One metaserver is active; the others are standbys. See DESIGN.md for the design.
//
//	Run ─┬─ gRPC server (package metarpc): serves if active, else redirects to the active metaserver
//	     └─ election ─► lead: one term
//	                     ├─ metastore   fenced transactions
//	                     ├─ topology    chunkservers, copysets, gateways   (Run: advance, plan)
//	                     ├─ catalog     volumes, targets, attachments      (Run: notify copysets of revoked access)
//	                     ├─ exports     the targets and volumes that gateways watch
//	                     └─ directory   the locations of copysets, for the Raiser
//
// A term ends in this order: new calls are rejected and running ones finish, the workers stop, and the election key is
// released. Nothing of the term is still running when the next metaserver is elected.
package metaserver
