// Package disks injects disk faults into chunkservers and checks the effect on I/O. The chunkservers, a metaserver and
// etcd run in the test's process. The tests need the build tag e2e and belong to the fault layer.
//
//	load ─► chunkclient ─► chunkservers ─► vfs.NewFault ─► vfs.Mem
//	                            ▲  │ heartbeats
//	                            │  ▼
//	                         metaserver ─► etcd
package disks
