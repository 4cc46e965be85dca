// Package gotgt serves an ashlar volume with the iSCSI engine of github.com/gostor/gotgt. It is an example of another
// front end for the block store, and a baseline for the gateway's own engine. The ashlar binary does not contain it.
//
//	initiator ══ gotgt ──► backing store ──► storage/volume ──► chunkservers
//	                             ▲
//	                           Volume ◄── exports ── metaserver
//
// [Connect] opens a volume, [Volume.BackingStore] adapts it to gotgt, and [Serve] runs the engine. The program in the
// directory example does all three.
//
// gotgt listens on all addresses and has no authentication, and one invalid login can crash it. Run it only where every
// peer is trusted, such as in a network namespace. docs/architecture.md lists what else it lacks.
//
//	volume.go    the registration as a gateway, and the heartbeats
//	exports.go   the volume's placement and access, from the exports
//	store.go     the backing store: reads, writes and discards
//	command.go   corrections to gotgt's handling of SCSI commands
//	serve.go     the engine
package gotgt
