// Package metarpc is the gRPC server of the metaserver. Each handler turns a request into a call of package catalog,
// snapshots, topology or auth, and builds the response with package clusterview or health.
//
//	Admin   volume.go, trash.go, target.go, snapshot.go, clone.go, topology.go, cluster.go, backup.go
//	Node    node.go, reservation.go: the calls of chunkservers and gateways
//	Trust   machine.go, user.go, signin.go, trust_settings.go, audit.go
//	Scrub   scrub.go: relayed to chunkservers
//
// Every call passes the same checks (server.go, authorize.go). Package storage/trust has the permission table.
//
//	call ─► protocol version ─► active? ─► authorized? ─► handler ─► still active? ─► response
//	             │                 │ no                                    │ no
//	  FAILED_PRECONDITION    FAILED_PRECONDITION with NotActive{address of the active one}
//
// A Server outlives terms. Begin gives it the state of a term. End takes the state away: it cancels streams and calls
// in flight, and waits until none of them uses the state. A stream whose peer hangs uses nothing, so it does not delay
// End.
//
// # Exports
//
// Exports are the targets, volumes and addresses that gateways watch. They are rebuilt after a change, at most once per
// coalesce, and sent if they differ from the previous ones. Their revision is
//
//	election revision << 28 | number within the term
//
// so that it increases within a term and from one term to the next. A gateway immediately confirms, with a heartbeat,
// the revision that it serves. An administrator's call that changes exports returns when all gateways that may be
// serving have confirmed the change, or after confirmMax with the names of the others. A logical unit reset waits in
// the same way (reset.go). Meanwhile ShowAwaited reports what such a call is waiting for: etcd, gateways or copysets
// (waiting.go).
package metarpc
