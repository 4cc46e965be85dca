// Package ring is a write workload that shows whether a snapshot of several volumes is crash-consistent.
//
// A lane writes value k to slot k mod N, after the write of k-1 was acknowledged. The slots are blocks spread over the
// chunks of several volumes, and therefore over copysets and gateways. If a lane's highest value in a snapshot is m,
// each slot must hold the last value up to m that was written to it. Several lanes write concurrently.
package ring

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
)

// The geometry of the volumes. They have more chunks than a small cluster has copysets.
const (
	chunkSize = 1 << 20
	chunks    = 256
	block     = 4096
	sector    = 512
	// writeMax bounds one write.
	writeMax = time.Minute
)

// Ring is a set of lanes that write to a set of volumes.
type Ring struct {
	// Volumes are the names of the volumes.
	Volumes  []string
	admin    metav1.AdminClient
	sessions []*initiator.Session
	// answered holds the last acknowledged value of each lane.
	answered []atomic.Uint64
}

// New creates volumes with one target each, and logs in to them, alternating between the gateways.
func New(ctx context.Context, cl *cluster.Cluster, admin metav1.AdminClient, name string, volumes, lanes int) (*Ring, error) {
	r := &Ring{Volumes: make([]string, volumes), admin: admin, sessions: make([]*initiator.Session, volumes), answered: make([]atomic.Uint64, lanes)}
	var g errgroup.Group
	g.SetLimit(8)
	for i := range volumes {
		r.Volumes[i] = fmt.Sprintf("%s-%02d", name, i)
		g.Go(func() (err error) {
			r.sessions[i], err = attach(ctx, admin, r.Volumes[i], cl.Portals[i%len(cl.Portals)])
			return err
		})
	}
	if err := g.Wait(); err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

func attach(ctx context.Context, admin metav1.AdminClient, volume, portal string) (*initiator.Session, error) {
	iqn := "iqn.2026-12.dev.ashlar.test:" + volume
	_, err := admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: volume, Size: chunks * chunkSize, ChunkSize: chunkSize})
	if err == nil {
		_, err = admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn})
	}
	if err == nil {
		_, err = admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Volume: volume})
	}
	if err == nil {
		_, err = admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: "*"}})
	}
	if err != nil {
		return nil, err
	}
	s, err := initiator.Dial(ctx, initiator.Config{Portal: portal, Target: iqn, Name: "iqn.2026-12.dev.ashlar.test:ring"})
	if err != nil {
		return nil, err
	}
	return s, s.Ready(ctx)
}

// Close ends the sessions.
func (r *Ring) Close() {
	for _, s := range r.sessions {
		if s != nil {
			s.Close()
		}
	}
}

// slot returns the volume and the chunk of a lane's value. Lanes begin at different chunks.
func (r *Ring) slot(lane int, k uint64) (volume, chunk int) {
	n := uint64(len(r.Volumes))
	return int(k % n), (int(k/n%chunks) + 37*lane) % chunks
}

// Run writes until stop is closed, and returns the latencies. Each lane pauses between two writes. Any error of a write
// ends Run.
func (r *Ring) Run(ctx context.Context, stop <-chan struct{}, pause time.Duration) (*load.Hist, error) {
	g, ctx := errgroup.WithContext(ctx)
	hists := make([]load.Hist, len(r.answered))
	for lane := range r.answered {
		g.Go(func() error {
			for data := make([]byte, block); ; time.Sleep(pause) {
				select {
				case <-stop:
					return nil
				default:
				}
				began := time.Now()
				if err := r.write(ctx, lane, data); err != nil {
					return err
				}
				hists[lane].Add(time.Since(began))
			}
		})
	}
	err := g.Wait()
	all := &load.Hist{}
	for i := range hists {
		all.Merge(&hists[i])
	}
	return all, err
}

// write writes the next value of a lane.
func (r *Ring) write(ctx context.Context, lane int, data []byte) error {
	ctx, cancel := context.WithTimeout(ctx, writeMax)
	defer cancel()
	k := r.answered[lane].Load() + 1
	volume, chunk := r.slot(lane, k)
	binary.BigEndian.PutUint64(data, k)
	for {
		err := r.sessions[volume].Write(ctx, uint64(chunk*chunkSize+lane*block)/sector, sector, data)
		if err == nil {
			r.answered[lane].Store(k)
			return nil
		}
		if !initiator.Retryable(err) || ctx.Err() != nil {
			return fmt.Errorf("ring: value %d of lane %d: %w", k, lane, err)
		}
	}
}

func (r *Ring) progress() []uint64 {
	out := make([]uint64, len(r.answered))
	for i := range out {
		out[i] = r.answered[i].Load()
	}
	return out
}

// Snapshot is a snapshot of all volumes, with the last acknowledged values before and after it was taken.
type Snapshot struct {
	Name          string
	taken         []*metav1.Snapshot
	before, after []uint64
}

// Take takes a snapshot of all volumes.
func (r *Ring) Take(ctx context.Context, name string) (*Snapshot, error) {
	s := &Snapshot{Name: name, before: r.progress()}
	ctx, cancel := context.WithTimeout(ctx, writeMax)
	defer cancel()
	reply, err := r.admin.CreateSnapshot(ctx, &metav1.CreateSnapshotRequest{Volumes: r.Volumes, Name: name})
	s.taken, s.after = reply.GetSnapshots(), r.progress()
	return s, err
}

// Check reads a snapshot and verifies that it shows a single point in time during the call that took it.
func (r *Ring) Check(ctx context.Context, s *Snapshot) error {
	lanes := len(r.answered)
	data := make([][]byte, len(r.Volumes))
	for _, m := range s.taken {
		i := slices.Index(r.Volumes, m.GetVolume())
		for first, step := 0, min(chunks, 4<<20/(lanes*block)); first < chunks; first += step {
			q := &metav1.ReadSnapshotRequest{VolumeId: m.GetVolumeId(), Cut: m.GetCut()}
			for chunk := first; chunk < min(first+step, chunks); chunk++ {
				q.Ranges = append(q.Ranges, &metav1.Change{Offset: uint64(chunk * chunkSize), Length: uint64(lanes * block)})
			}
			reply, err := r.admin.ReadSnapshot(ctx, q)
			if err != nil {
				return fmt.Errorf("ring: snapshot %s: %w", s.Name, err)
			}
			data[i] = append(data[i], reply.GetData()...)
		}
	}
	slots := uint64(len(r.Volumes) * chunks)
	for lane := range lanes {
		value := func(k uint64) uint64 {
			volume, chunk := r.slot(lane, k)
			return binary.BigEndian.Uint64(data[volume][(chunk*lanes+lane)*block:])
		}
		var highest uint64
		for k := range slots {
			highest = max(highest, value(k))
		}
		if highest < s.before[lane] || highest > s.after[lane]+1 {
			return fmt.Errorf("ring: snapshot %s ends with value %d of lane %d, and was taken between %d and %d", s.Name, highest, lane, s.before[lane], s.after[lane])
		}
		for k := highest; k > 0 && k+slots > highest; k-- {
			if got := value(k); got != k {
				return fmt.Errorf("ring: snapshot %s is not of one instant: it has value %d of lane %d, and %d in the place of %d", s.Name, highest, lane, got, k)
			}
		}
	}
	return nil
}

// stillness is how long no write must be acknowledged before the volumes count as held by a write barrier.
const stillness = 100 * time.Millisecond

// stopInCut stops the active metaserver with SIGSTOP at a moment when it holds the volumes. The ring runs, and the caller
// takes one snapshot after the other.
func (r *Ring) stopInCut(ctx context.Context, cl *cluster.Cluster, metaserver string) error {
	for try := 0; ctx.Err() == nil; try++ {
		time.Sleep(time.Duration(20+try*7%30) * time.Millisecond)
		if err := cl.Signal(metaserver, syscall.SIGSTOP); err != nil {
			return err
		}
		time.Sleep(stillness / 2)
		before := r.progress()
		time.Sleep(stillness)
		if slices.Equal(before, r.progress()) {
			return nil
		}
		if err := cl.Signal(metaserver, syscall.SIGCONT); err != nil {
			return err
		}
	}
	return fmt.Errorf("ring: the volumes were never held: %w", ctx.Err())
}

// cuts takes one snapshot after the other until stop is closed, and returns the last few. It deletes the others.
func (r *Ring) cuts(ctx context.Context, stop <-chan struct{}, name string) (last []*Snapshot, err error) {
	const kept = 3
	for i := 0; ; i++ {
		s, err := r.Take(ctx, fmt.Sprintf("%s-%d", name, i))
		if err != nil {
			return last, err
		}
		last = append(last, s)
		select {
		case <-stop:
			return last, nil
		default:
		}
		if len(last) > kept {
			if _, err := r.admin.DeleteSnapshot(ctx, &metav1.DeleteSnapshotRequest{Volumes: r.Volumes, Name: last[0].Name}); err != nil {
				return last, err
			}
			last = last[1:]
		}
	}
}

// Kill kills a daemon during a snapshot's write barrier, while the ring runs. It returns the snapshots from around that
// moment.
func (r *Ring) Kill(ctx context.Context, cl *cluster.Cluster, metaserver, victim string) (around []*Snapshot, err error) {
	stop := make(chan struct{})
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() (err error) {
		around, err = r.cuts(ctx, stop, fmt.Sprintf("%s-%d", victim, time.Now().UnixMilli()))
		return err
	})
	g.Go(func() error {
		ctx, cancel := context.WithTimeout(ctx, writeMax)
		defer cancel()
		err := r.stopInCut(ctx, cl, metaserver)
		close(stop)
		if err != nil {
			return err
		}
		if err := cl.Kill(victim); err != nil || victim == metaserver {
			return err
		}
		return cl.Signal(metaserver, syscall.SIGCONT)
	})
	err = g.Wait()
	return around, err
}
