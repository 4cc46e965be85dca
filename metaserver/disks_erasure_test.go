package metaserver_test

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// TestRemoveMachineErasesFirst: no caller removes a drained machine with its data by omission.
func TestRemoveMachineErasesFirst(t *testing.T) {
	testenv.Slow(t)
	simulate(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Config{Chunkservers: 4})
		c.Machines[3].RunDiskAgent()
		c.Await("the drain", 3*time.Minute, func() error {
			r, err := c.Admin.DrainMachine(t.Context(), &metav1.DrainMachineRequest{Name: "machine-4"})
			if err == nil && !r.GetDrain().GetDone() {
				return fmt.Errorf("it is %v", r)
			}
			return err
		})
		request := &metav1.RemoveMachineRequest{Name: "machine-4"}
		_, err := c.Client.Trust().RemoveMachine(t.Context(), request)
		wantCode(t, err, codes.FailedPrecondition, "set erase")

		request.Erase = true
		c.Await("the removal", time.Minute, func() error {
			if ids := must(c.Client.Trust().RemoveMachine(t.Context(), request))(t).GetErasing(); len(ids) > 0 {
				return fmt.Errorf("it waits for %v", ids)
			}
			return nil
		})
		if last := apistate.ErasureOf(must(c.Admin.ListDisks(t.Context(), &metav1.ListDisksRequest{}))(t), 4); last.GetState() != apistate.OrderDone {
			t.Errorf("the machine was removed during %v", last)
		}
	})
}

// TestErasure: only a drive that has worked until its data had moved may be erased, and only if no request has asked to keep it.
func TestErasure(t *testing.T) {
	t.Parallel()
	type rig struct {
		*cluster
		agent  *testcluster.DiskAgent
		remove func(*metav1.RemoveDiskRequest)
	}
	for name, c := range map[string]struct {
		upgrading bool
		run       func(rig)
		erased    bool
	}{
		"working": {erased: true, run: func(r rig) {
			r.remove(&metav1.RemoveDiskRequest{})
			r.restart()
		}},
		"canceled and begun again": {erased: true, run: func(r rig) {
			r.remove(&metav1.RemoveDiskRequest{KeepData: true})
			r.remove(&metav1.RemoveDiskRequest{Cancel: true})
			r.remove(&metav1.RemoveDiskRequest{})
		}},
		"kept first": {run: func(r rig) {
			r.remove(&metav1.RemoveDiskRequest{KeepData: true})
			r.remove(&metav1.RemoveDiskRequest{})
		}},
		"kept later": {run: func(r rig) {
			r.remove(&metav1.RemoveDiskRequest{})
			r.remove(&metav1.RemoveDiskRequest{KeepData: true})
		}},
		"given up": {run: func(r rig) {
			r.agent.Stop()
			r.Chunkservers[1].Kill()
			time.Sleep(20 * time.Second)
			r.remove(&metav1.RemoveDiskRequest{})
			r.agent.Start()
		}},
		"stops during the drain": {run: func(r rig) {
			r.remove(&metav1.RemoveDiskRequest{})
			r.Chunkservers[1].Kill()
		}},
		"during an upgrade": {upgrading: true, run: func(r rig) { r.remove(&metav1.RemoveDiskRequest{}) }},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				var settings []setting
				if c.upgrading {
					settings = append(settings, beforeUpgrade(t))
				}
				cl, agents := withAgents(t, settings...)
				agents[1].Plug("NEW")
				time.Sleep(3 * time.Second)
				must(cl.addDrive(&metav1.AddDiskRequest{Serial: "NEW"}))(t)
				c.run(rig{cl, agents[1], func(q *metav1.RemoveDiskRequest) {
					q.Id = 2
					must(cl.Admin.RemoveDisk(t.Context(), q))(t)
				}})
				cl.awaitDisk(2, "")
				cl.restart() // the tombstone has the decision
				time.Sleep(8 * time.Second)
				got := apistate.ErasureOf(must(cl.Admin.ListDisks(t.Context(), &metav1.ListDisksRequest{}))(t), 2)
				if c.erased && (got.GetState() != apistate.OrderDone || got.GetMachine() != "machine-2") || !c.erased && got != nil {
					t.Errorf("the erasure is %v", got)
				}
				device := &metav1.OtherDevice{Device: "/dev/sdx", Chunkserver: 2}
				for _, use := range cl.reportDisks(1, &metav1.ReportDisksRequest{Devices: []*metav1.OtherDevice{device}}).GetChunkservers() {
					if use.GetErase() != (c.erased && use.GetChunkserver() == 2) {
						t.Errorf("the agent is told %v", use)
					}
				}
			})
		})
	}
}
