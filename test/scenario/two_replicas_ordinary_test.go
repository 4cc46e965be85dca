package scenario

import (
	"fmt"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// This file has the ordinary events that must cause no takeover in a pool with two replicas.

// TestTwoReplicasShortOutages takes ports down for up to 3 s, with the active metaserver on a storage machine and on the witness.
func TestTwoReplicasShortOutages(t *testing.T) {
	for _, active := range []int{0, 2} {
		t.Run(fmt.Sprint("machine-", active+1, " is active"), func(t *testing.T) {
			lengths := outageLengths
			if testing.Short() {
				lengths = lengths[:1]
			}
			scenario(t, func(t *testing.T) {
				r := newWitnessRack(t)
				r.activate(r.Machines[active])
				all := r.Ports()
				for n, ports := range [][]*simnet.Port{all[:1], all[1:2], all[2:], all} {
					for i, lasts := range lengths {
						name := fmt.Sprintf("ports %d, down for %v", n, lasts)
						r.withoutTakeover(name, func() {
							time.Sleep(time.Duration(i+n) * 170 * time.Millisecond)
							testcluster.Outage(lasts, ports...)
							time.Sleep(10 * time.Second)
						})
						r.pausedAtMost(clusterOutagePauseMax+loginAgainTakes, name)
					}
				}
				r.nothingIsLost()
			})
		})
	}
}

// TestTwoReplicasFullLink: hosts keep the only link between the replicas full, so that commands wait for seconds.
func TestTwoReplicasFullLink(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newLimitedRack(t, 2, twoDisks, "gateways=2")
		r.awaitBothCurrent()
		r.limit(20 * simnet.Mbit)
		r.withoutTakeover("a full link", func() {
			r.withoutElections(func() {
				stop := r.load((*initiator.Session).Write, 12, mib, 0)
				time.Sleep(20 * time.Second)
				stop()
			})
		})
	})
}

// TestTwoReplicasBusyDisks: writes wait for a slow disk, which gets an alarm. Disks that stall together have no better one to turn to.
func TestTwoReplicasBusyDisks(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newWitnessRack(t)
		r.withoutTakeover("a slow disk", func() {
			r.diskOf(r.b).Disk.SetSyncDelay(300 * time.Millisecond)
			r.AwaitAlarm("disk-slow", time.Minute)
			r.diskOf(r.b).Disk.SetSyncDelay(time.Second)
			time.Sleep(15 * time.Second)
			r.setSyncDelay(0)
		})
		r.pausedAtMost(slowPause, "a slow disk")
		r.withoutTakeover("both disks stall", func() {
			release := stall(t, r.Chunkservers...)
			time.Sleep(12 * time.Second)
			release()
			time.Sleep(5 * time.Second)
		})
		r.longestPause("both disks stall")
		r.nothingIsLost()
	})
}

// TestTwoReplicasMetaserverFailover: a new metaserver takes no chunkserver for failed that it has yet to hear from.
func TestTwoReplicasMetaserverFailover(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newWitnessRack(t)
		for _, end := range []func(*testcluster.Daemon){(*testcluster.Daemon).Stop, (*testcluster.Daemon).Kill, (*testcluster.Daemon).Isolate} {
			r.withoutTakeover("a failover", func() {
				active := r.Active()
				end(active.Daemon)
				time.Sleep(20 * time.Second)
				r.Heal()
				active.Start()
			})
		}
		r.pausedAtMost(unnoticed, "the failovers")
		r.nothingIsLost()
	})
}

// TestTwoReplicasSilentChunkserver: one that is cut off only from the metaservers has not failed, with or without load, and also
// for a new metaserver.
func TestTwoReplicasSilentChunkserver(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newWitnessRack(t)
		silence := func(s *testcluster.Chunkserver) {
			r.withoutTakeover(s.Name+" is silent", func() {
				for _, m := range r.Metaservers {
					s.Cut(m.Daemon)
				}
				time.Sleep(20 * time.Second)
				active := r.Active()
				active.Stop()
				time.Sleep(20 * time.Second)
				active.Start()
				r.Heal()
			})
		}
		silence(r.diskOf(r.a))
		r.pausedAtMost(unnoticed, "a silent chunkserver")
		r.stopHosts("before the idle time")
		time.Sleep(30 * time.Second) // the copysets quiesce
		silence(r.diskOf(r.b))
		r.nothingIsLost()
	})
}
