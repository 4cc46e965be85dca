// Package outage describes a cluster without a quorum from the view of one machine. Metaservers, commands and the
// console share it, so that they all say the same.
//
//	probe.go     which machines respond
//	incident.go  the incident that follows from the facts; it does no I/O
//	network.go   the incident of a machine behind a network that works only in part
//	restored.go  the incident after a machine was restored to an earlier state
//	find.go      how a client gets that incident
//
// Invariants:
//
//  1. An incident says that I/O continues only if the leaders of all copysets have just confirmed their quorum, and a
//     gateway responds.
//  2. A silent machine may be running behind a broken network. An incident says so if that would change the impact.
//  3. The texts name machines, but no address, volume, host or user, because callers cannot be authenticated without
//     etcd. Public removes the fields that do.
//  4. An incident proposes no recovery while a missing voter is running behind a network that works only in part.
package outage
