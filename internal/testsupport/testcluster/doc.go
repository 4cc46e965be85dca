// Package testcluster runs a whole cluster in one test, in virtual time: real etcd, metaservers, chunkservers, gateways
// and workers, with their default timeouts. It needs no root, no port and no other program. Only tests import it.
//
//	func TestRebuild(t *testing.T) {
//		t.Parallel()
//		testcluster.Test(t, testcluster.Default(), func(t *testing.T, c *testcluster.Cluster) {
//			c.Chunkservers[0].Kill()
//			time.Sleep(11 * time.Minute)
//			...
//
// Waiting takes only the CPU time of the daemons' timers. Package simnet describes virtual time and its limits. Call
// the methods that start, stop or kill a daemon from the test's own goroutine.
//
//	cluster.go     the layout, the start, the status
//	machine.go     machines and their certificates
//	daemon.go      start, stop, kill and partitions of any daemon
//	roles.go       the configuration of each kind of daemon
//	disk.go        slow, full, damaged and lost disks
//	supervisor.go  the reports and probes of a supervisor
//	diskagent.go   the reports of a disk agent, and drives that are plugged in, pulled or worn
//	systemdisk.go  full system disks
//	links.go       half-broken links of machines and hosts
//	portal.go      portals without a link, and dead paths
//	host.go        an iSCSI host that uses one gateway after the other
//	multipath.go   a Linux host that is logged in at all gateways
//	log.go         the daemons' logs
//
// The machines are as in docs/reference/manual-setup.md: the supervisor, the built-in etcd and gateway handovers need real
// processes, and are tested in test/faults and test/machines.
package testcluster
