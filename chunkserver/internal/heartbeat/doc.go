// Package heartbeat implements the chunkserver's side of the control path (api/meta/v1). It registers the chunkserver,
// reports to the active metaserver, and executes the orders in the responses.
//
//	identity (file) ─► register, until it has an id ─► heartbeat each second ─► active metaserver
//	generation (file)                                   │ reports of all copysets      │
//	                                                    ◄── orders, new addresses ─────┘
//	                                                    ├─► store: revision, generation, new and removed peers ─► disk
//	                                                    ├─► move: leaders and members ─► multiraft
//	                                                    └─► takeOver: revision, takeovers and confirmations ─► multiraft
//
// Orders carry their metaserver's election revision. The highest revision is made durable before any of its orders is
// executed, and orders with a lower one are rejected. A deposed metaserver therefore cannot change anything.
//
// Orders are idempotent, and are repeated until the reports show their effect. The three goroutines thus each
// process one batch at a time and drop those that arrive meanwhile. Heartbeats wait neither for them nor for the disk,
// because the metaserver must learn of a stalled disk in order to move leaders away from it.
//
// A metaserver may respond that this chunkserver must not serve, for example because the disk belongs to another
// cluster or the directory is a stale copy. The chunkserver then exits.
//
// Serving does not require a metaserver: a chunkserver that has an id starts with the last known addresses.
package heartbeat
