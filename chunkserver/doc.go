// Package chunkserver implements the chunkserver daemon: one process with one disk, which hosts peers of many copysets.
// A copyset is a raft group that stores chunks of volumes. This package wires the components together; DESIGN.md
// explains how they interact.
//
//	            ┌──── streams, gRPC: one address ────┐
//	gateways ──►│ chunkrpc ─┐                         │
//	peers ─────►│ peernet ──┤                         │
//	            └───────────┼─────────────────────────┘
//	                        ▼
//	heartbeat ─orders─► multiraft ─► copyset (pure)
//	   ▲                 │     └──► storage/blockstore   DIR/store
//	   ▼                 └────────► storage/raftlog      DIR/log
//	metaserver
//
// A data directory contains:
//
//	LOCK         held while a chunkserver uses the directory
//	CHUNKSERVER  the chunkserver's identity (internal/heartbeat)
//	GENERATION   a counter that exposes copies of the directory (internal/heartbeat)
//	HISTORY      a mark that exposes restored metadata (internal/heartbeat)
//	LOST         optional: the chunkservers that salvages have removed (internal/heartbeat)
//	ORIGIN       optional: the log position since which no metaserver has confirmed the directory (internal/heartbeat)
//	NEWEST       created by an administrator: accept the directory even if data may be missing (internal/heartbeat)
//	PEERS        the copysets that have a peer here (internal/peerlist)
//	RESERVED     optional: the volumes for which the disk keeps space (internal/reservedspace)
//	REVOKED      optional: the revoked tokens, passwords and machines, for a metadata restore (internal/heartbeat)
//	SCRUB        the scrub's progress and findings (internal/scrub)
//	log/         storage/raftlog
//	store/       storage/blockstore
//	records/     copies of the cluster's metadata (storage/recordcopy)
package chunkserver
