package scenario

import (
	"fmt"
	"slices"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// fewPartners is a cluster in which most disks share no copyset.
const fewPartners = "small open workers=0 gateways=1 chunkservers=12 metaserver.copysets-per-chunkserver=1"

// membersOf returns the disks of a copyset.
func (r *rack) membersOf(c *metav1.Copyset) (members []*testcluster.Chunkserver) {
	status := r.status()
	for _, s := range r.Chunkservers {
		if slices.ContainsFunc(c.GetPeers(), func(p *metav1.Peer) bool { return p.GetChunkserver() == reported(status, s).GetId() }) {
			members = append(members, s)
		}
	}
	return members
}

// partnersOf returns the disks that share a copyset with s, and s itself.
func (r *rack) partnersOf(s *testcluster.Chunkserver) (partners []*testcluster.Chunkserver) {
	for _, c := range r.copysets() {
		if members := r.membersOf(c); slices.Contains(members, s) {
			partners = append(partners, members...)
		}
	}
	return partners
}

// TestNewPartnerWithoutMetaserver: a disk is off while another member of its copyset is replaced by a disk with which it
// has shared none. It starts while no metaserver runs, and still forms a quorum with the new member.
func TestNewPartnerWithoutMetaserver(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, fewPartners)
		v := r.spread()
		members := r.membersOf(r.copysets()[0])
		absent, leaving, staying := members[0], members[1], members[2]
		before := r.partnersOf(absent)

		absent.Stop()
		r.script.Must("drain %d", r.id(leaving))
		r.await("the replica has moved", func() bool { return !slices.Contains(r.partnersOf(absent), leaving) })
		isNew := func(s *testcluster.Chunkserver) bool { return !slices.Contains(before, s) }
		if !slices.ContainsFunc(r.membersOf(r.copysets()[0]), isNew) {
			t.Fatal("the new member was a partner before")
		}
		time.Sleep(5 * time.Second)
		for _, m := range r.Metaservers {
			m.Kill()
		}

		restart(absent)
		time.Sleep(10 * time.Second)
		staying.Kill()
		v.keepWriting(3*time.Second, 10*time.Second)
		v.whole("with the new partner")
	})
}

// TestLinksOfPartners: the status reports a broken link between two disks only if they share a copyset.
func TestLinksOfPartners(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, fewPartners)
		v := r.spread()
		members := r.membersOf(r.copysets()[0])
		partners := r.partnersOf(members[0])
		for _, s := range r.Chunkservers {
			if !slices.Contains(partners, s) {
				members[0].Cut(s.Daemon)
			}
		}
		v.keepWriting(20*time.Second, time.Second)
		if problems := r.status().GetProblems(); len(problems) > 0 {
			t.Errorf("links that no copyset needs are reported: %v", problems)
		}

		members[0].Cut(members[1].Daemon)
		r.AwaitAlarm(alarm.Unreached.ID, 15*time.Second)
	})
}

// loneDisk returns a disk without partners, and a host of a volume on it.
func (r *rack) loneDisk() (*testcluster.Chunkserver, *load.Client) {
	lone := r.addPool(1024)
	r.script.Must("wait ashlar volume create db --size 64MiB --pool fast")
	db := r.export("db")
	overwrite(r.t, db, 4, 1000)
	return lone, db
}

// TestSilentDiskWithoutPartners: a disk that only gateways are connected to loses the metaservers. It still serves hosts, so
// a salvage must not give up its data.
func TestSilentDiskWithoutPartners(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		lone, db := r.loneDisk()
		id := r.id(lone)
		for _, m := range r.Metaservers {
			lone.Cut(m.Daemon)
		}
		time.Sleep(10 * time.Second)
		for range 30 {
			if !reported(r.status(), lone).GetSilent() {
				t.Fatal("the disk counts as down")
			}
			time.Sleep(time.Second)
		}
		overwrite(t, db, 4, 2000)
		r.refused(fmt.Sprintf("cluster salvage --lost %d --apply", id), "sends no heartbeats, but it is running")
	})
}

// TestLostDiskWithoutPartners: the gateways never make a lost disk seem alive, not even if its successor responds at its address.
func TestLostDiskWithoutPartners(t *testing.T) {
	for name, lose := range map[string]func(*testcluster.Chunkserver){
		"killed":   func(s *testcluster.Chunkserver) { s.Kill() },
		"isolated": func(s *testcluster.Chunkserver) { s.Isolate() },
		"replaced": replaceDisk,
	} {
		t.Run(name, func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newRack(t, threeDisks)
				lone, _ := r.loneDisk()
				id := r.id(lone)
				lose(lone)
				for range 60 {
					if slices.ContainsFunc(r.status().GetChunkservers(), (*metav1.Chunkserver).GetSilent) {
						t.Fatal("the disk counts as silent")
					}
					time.Sleep(time.Second / 2)
				}
				says(t, r.run("cluster salvage --lost %d", id), "To carry out this plan")
			})
		})
	}
}

// TestUnreachableEmptyDisk: a new disk that the others cannot reach is reported when it gets replicas, although it had no
// partner until then.
func TestUnreachableEmptyDisk(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		v := r.spread()
		others := slices.Clone(r.Chunkservers)
		added := r.addDisk("new")
		for _, s := range others {
			added.Cut(s.Daemon)
		}
		r.awaitProblem("not reach it at " + added.Address)
		v.keepWriting(10*time.Second, time.Second)

		r.Heal()
		r.healthy()
		r.await("the disk has a replica", func() bool { return len(r.partnersOf(added)) > 0 })
		v.whole("after the move")
	})
}
