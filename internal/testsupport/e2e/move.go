package e2e

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

const (
	// SwitchPause is the longest pause at the end of a move that the manual allows.
	SwitchPause = 2 * time.Second
	// MoveMax bounds the move of a small volume on a busy machine.
	MoveMax = 3 * time.Minute
)

// Moves follows the moves of a volume through the API, which is quicker than a command.
type Moves struct {
	t      *testing.T
	meta   *metaclient.Client
	volume string
}

// FollowMoves connects to the metaservers of a unit's cluster.
func FollowMoves(t *testing.T, u Unit) Moves {
	t.Helper()
	meta, err := metaclient.Dial(u.Cluster.Meta, metaclient.Options{})
	Must(t, err)
	t.Cleanup(func() { Must(t, meta.Close()) })
	return Moves{t, meta, u.Volume}
}

// Start starts a move within the pool.
func (m Moves) Start() {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), MoveMax)
	defer cancel()
	_, err := m.meta.Admin().MoveVolume(ctx, &metav1.MoveVolumeRequest{Name: m.volume})
	Must(m.t, err)
}

// Until waits until the running move meets a condition, or is done. It returns the volume.
func (m Moves) Until(reached func(*metav1.VolumeMove) bool) *metav1.Volume {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), MoveMax)
	defer cancel()
	for last := (*metav1.VolumeMove)(nil); ; time.Sleep(10 * time.Millisecond) {
		v, err := m.meta.Admin().ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: m.volume})
		if err != nil {
			m.t.Fatalf("%v; the move was %v", err, last)
		}
		last = v.GetMove()
		if last.GetState() == metav1.MoveState_MOVE_STATE_DONE {
			return v
		}
		if last.GetState() != metav1.MoveState_MOVE_STATE_RUNNING {
			m.t.Fatalf("the move is %v", last)
		}
		if reached(last) {
			return v
		}
	}
}

// Finish waits until the move is done, and returns the volume.
func (m Moves) Finish() *metav1.Volume {
	m.t.Helper()
	return m.Until(func(*metav1.VolumeMove) bool { return false })
}

// StartLocks has three hosts use a unit through one portal as VMFS does, but much faster. Each renews its heartbeat with
// COMPARE AND WRITE, and competes for a counter. stop checks that each of these commands took effect once, and that no host
// has logged in again.
func StartLocks(t *testing.T, u Unit, portal string) (stop func()) {
	t.Helper()
	cfg := load.HypervisorsConfig{Target: u.Target, Portals: []string{portal}, Datastores: 1, Every: 30 * time.Millisecond}
	for i := range 3 {
		cfg.Hosts = append(cfg.Hosts, fmt.Sprint("iqn.2026-11.dev.ashlar.test:locks-", i))
	}
	hosts := load.NewHypervisors(cfg)
	t.Cleanup(hosts.Close)
	Eventually(t, "the logins", func() bool { return hosts.Logins() == int64(len(cfg.Hosts)) })
	Must(t, hosts.Start(t.Context()))
	round := func() {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), verifyMax)
		defer cancel()
		Must(t, hosts.AwaitRound(ctx))
	}
	round()
	return func() {
		t.Helper()
		round()
		Must(t, hosts.Stop(t.Context()))
		t.Logf("at most %v between two heartbeats", hosts.Pause().Round(time.Millisecond))
		if n := hosts.Logins(); n != int64(len(cfg.Hosts)) {
			t.Errorf("%d logins of %d hosts", n, len(cfg.Hosts))
		}
	}
}

// Exported returns what the gateways are told of a volume, once that includes the end of its first move.
func (m Moves) Exported(id uint64) (v *metav1.Volume) {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), ToolMax)
	defer cancel()
	found := errors.New("found")
	err := m.meta.WatchExports(ctx, 1, func(e *metav1.Exports) error {
		for _, v = range e.GetVolumes() {
			if v.GetId() == id && v.GetCopyId() != 0 {
				return found
			}
		}
		return nil
	})
	if !errors.Is(err, found) {
		m.t.Fatalf("the exports lack the new copy: %v", err)
	}
	return v
}
