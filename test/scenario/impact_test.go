package scenario

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// These tests compare what the status says about I/O with what a host experiences.

// oneCopyset is a setting of the step "cluster".
const oneCopyset = "metaserver.copysets-per-chunkserver=1"

// incidentSaying returns the first incident whose impact contains a text, or nil.
func incidentSaying(s clusterStatus, text string) *metav1.Incident {
	for _, incident := range s.GetIncidents() {
		if strings.Contains(incident.GetImpact(), text) {
			return incident
		}
	}
	return nil
}

// awaitImpact waits for an incident whose impact contains a text.
func (r *rack) awaitImpact(text string, limit time.Duration) *metav1.Incident {
	r.t.Helper()
	s := r.AwaitStatus("the impact "+text, limit, func(s clusterStatus) bool { return incidentSaying(s, text) != nil })
	return incidentSaying(s, text)
}

// inBackground starts a read or a write, and returns the channel for its result.
func inBackground(io func([]byte, int64) (int, error), data []byte) chan error {
	done := make(chan error, 1)
	go func() {
		_, err := io(data, 0)
		done <- err
	}()
	return done
}

// TestSecondFailureDuringCatchUp: a disk fails while another one is still receiving a raft snapshot. Two of three
// chunkservers are up, but writes wait for the copy.
func TestSecondFailureDuringCatchUp(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, oneCopyset, "chunkserver.checkpoint-every=1s", "chunkserver.retain-log-bytes=0")
		r.CreateVolume("db", 32*mib)
		host := r.Attach("db")
		outdated := r.Chunkservers[2]
		outdated.Stop()
		data := bytes.Repeat([]byte{1}, mib)
		for at := int64(0); at < 32*mib; at += mib {
			_, err := host.WriteAt(data, at)
			must(t, err)
		}
		time.Sleep(5 * time.Second) // for a checkpoint, which truncates the log

		outdated.Disk.SetFault(func(op vfstest.Op) vfstest.Fault {
			if op.Kind == vfstest.OpWriteAt && op.Base() == "blocks" { // a slow disk stands for a large copyset
				time.Sleep(1500 * time.Millisecond * time.Duration(op.Length) / mib)
			}
			return vfstest.Fault{}
		})
		restart(outdated)
		r.AwaitStatus("a catch-up that makes progress", 15*time.Second, func(s clusterStatus) bool {
			return slices.ContainsFunc(s.GetTasks(), func(task *metav1.Task) bool {
				return task.GetKind() == "catch-up" && task.GetDone() > 0 && task.GetTransfer().GetSecondsLeft() > 0
			})
		})
		r.awaitImpact("I/O continues.", 10*time.Second)

		follower := r.Chunkservers[0]
		if r.copysets()[0].GetLeader() == r.id(follower) {
			follower = r.Chunkservers[1]
		}
		follower.Kill()
		incident := r.awaitImpact("Writes to volume db are stalled.", 10*time.Second) // no command is waiting yet
		says(t, incident.GetRemedy(), "ashlar cluster tasks")
		s := r.status()
		if incident.GetSeverity() != apistate.SeverityCritical || s.GetCopysetsWithoutQuorum() != 1 || incidentSaying(s, "continues") != nil {
			t.Errorf("the status is %v", s)
		}
		says(t, r.run("volume show db"), "Stalled", "is catching up")

		_, err := host.ReadAt(data, 0)
		must(t, err)
		written := inBackground(host.WriteAt, data[:4096])
		time.Sleep(10 * time.Second)
		if len(written) > 0 {
			t.Error("the write has not waited")
		}
		must(t, <-written)
		r.awaitImpact("I/O continues.", 10*time.Second)
	})
}

// TestReadsHangOnAllDisks: the copyset has a quorum, so only the gateways can tell that I/O has stopped.
// The stall is reported without a gap when the host times out and retries through another gateway.
func TestReadsHangOnAllDisks(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, oneCopyset, "gateways=2")
		r.CreateVolume("db", 16*mib)
		host := r.Attach("db")
		data := bytes.Repeat([]byte{1}, 64<<10)
		_, err := host.WriteAt(data, 0)
		must(t, err)
		stuck, release := context.WithCancel(t.Context())
		defer release()
		for _, s := range r.Chunkservers {
			s.Disk.SetFault(func(op vfstest.Op) vfstest.Fault {
				if op.Kind == vfstest.OpReadAt && op.Base() == "blocks" {
					<-stuck.Done()
				}
				return vfstest.Fault{}
			})
		}

		const stalled = "I/O to volume db is stalled."
		read := inBackground(host.ReadAt, data)
		incident := r.awaitImpact(stalled, 12*time.Second)
		if incident.GetId() != "disk-slow" || incident.GetSeverity() != apistate.SeverityCritical || incident.GetHostCount() != 1 {
			t.Errorf("the incident is %v", incident)
		}
		says(t, incident.GetRemedy(), "ashlar copyset show 1")
		says(t, r.run("volume show db"), "Stalled", "a command has waited at gateway gateway-1", "copyset 1, whose leader is on chunkserver")
		for range 70 {
			time.Sleep(500 * time.Millisecond)
			if s := r.status(); incidentSaying(s, stalled) == nil || len(read) > 0 {
				t.Fatalf("%d reads have ended, and the incidents are %v", len(read), s.GetIncidents())
			}
		}
		says(t, r.run("volume show db"), "at gateway gateway-2")

		release()
		must(t, <-read)
		r.AwaitStatus("the end of the stall", 5*time.Second, func(s clusterStatus) bool { return incidentSaying(s, "stalled") == nil })
	})
}

// TestFaultWithoutImpact: a machine fails under load, and no I/O is reported as stalled.
func TestFaultWithoutImpact(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		host := startLoad(t, r.volume("db", loadVolume))
		r.Machines[2].PowerOff()
		for range 15 {
			time.Sleep(time.Second)
			if s := r.status(); incidentSaying(s, "stalled") != nil {
				t.Fatalf("the incidents are %v", s.GetIncidents())
			}
		}
		if incident := r.awaitImpact("I/O continues.", time.Second); incident.GetSeverity() != apistate.SeverityWarning {
			t.Errorf("the incident is %v", incident)
		}
		host.verify("without a machine")
	})
}
