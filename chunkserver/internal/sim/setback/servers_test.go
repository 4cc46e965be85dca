package setback

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// servers are chunkservers that found the copysets which they are told to, and report. They are the metaserver's Raiser too.
type servers struct {
	mu       sync.Mutex
	replicas [3]map[uint64]uint64 // of each chunkserver: copyset → peer
	copysets map[uint64]*group
	revision [3]int64
}

// group is a copyset: its members, the first of which leads, and its replicated state.
type group struct {
	peers []*metav1.Peer
	state *copyset.State
	data  blocks
}

// blocks is the data of a copyset: what each write wrote as a whole.
type blocks map[layout.ChunkID]string

func (b blocks) Write(ch layout.ChunkID, _ uint32, data []byte, _ []uint32) error {
	b[ch] = string(data)
	return nil
}

func (b blocks) Compare(layout.ChunkID, uint32, []byte, []byte) (copyset.Comparison, error) {
	return copyset.Comparison{}, fmt.Errorf("not used")
}
func (b blocks) Discard(layout.ChunkID, uint32, uint32) error     { return fmt.Errorf("not used") }
func (b blocks) WriteZeroes(layout.ChunkID, uint32, uint32) error { return fmt.Errorf("not used") }
func (b blocks) Versions() copyset.Versions                       { return nil }
func (b blocks) DeleteVolume(layout.VolumeID) error               { return nil }

// apply has a copyset apply a command.
func (s *servers) apply(id uint64, c copyset.Command) copyset.Outcome {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.copysets[id]
	index, _ := g.state.Applied()
	r, err := g.state.Apply(index+1, 1, c.AppendTo(nil), g.data)
	if err != nil {
		panic(err)
	}
	return r.Outcome
}

// RaiseAccess implements metaserver.Raiser.
func (s *servers) RaiseAccess(
	_ context.Context, c layout.CopysetID, v layout.VolumeID, gen layout.AccessGeneration,
) (layout.AccessGeneration, error) {
	return s.apply(uint64(c), copyset.Command{Op: copyset.OpRaiseAccess, Chunk: layout.ChunkID{Volume: v}, Access: gen}).Access, nil
}

// DeleteVolume implements metaserver.Raiser.
func (s *servers) DeleteVolume(_ context.Context, c layout.CopysetID, v layout.VolumeID) error {
	s.apply(uint64(c), copyset.Command{Op: copyset.OpDeleteVolume, Chunk: layout.ChunkID{Volume: v}, Access: layout.DeletedAccess})
	return nil
}

// run registers a chunkserver and sends its heartbeats until ctx ends.
func (s *servers) run(ctx context.Context, t *testing.T, c *metaclient.Client, n int) {
	known := uint32(level.Newest)
	reg, err := c.Node().RegisterChunkserver(ctx, &metav1.RegisterChunkserverRequest{
		Level: known, Uuid: append(make([]byte, 15), byte(n+1)), Address: fmt.Sprint("127.0.0.1:", n+1), Zone: fmt.Sprint(n), Capacity: 1 << 40,
	})
	if err != nil {
		t.Error(err)
		return
	}
	var mark []byte
	for ctx.Err() == nil {
		beat := &metav1.ChunkserverHeartbeatRequest{
			Level: known, Id: reg.GetId(), ClusterId: reg.GetClusterId(), Capacity: 1 << 40, History: mark, Copysets: s.reports(n),
		}
		s.mu.Lock()
		beat.ElectionRevision = s.revision[n]
		s.mu.Unlock()
		attempt, cancel := context.WithTimeout(ctx, 2*time.Second)
		r, err := c.Node().ChunkserverHeartbeat(attempt, beat)
		cancel()
		if err == nil {
			mark = r.GetHistory()
			s.obey(n, r)
		}
		select {
		case <-ctx.Done():
		case <-time.After(50 * time.Millisecond):
		}
	}
}

func (s *servers) reports(n int) []*metav1.CopysetReport {
	s.mu.Lock()
	defer s.mu.Unlock()
	var out []*metav1.CopysetReport
	for id, peer := range s.replicas[n] {
		r := &metav1.CopysetReport{Copyset: id, Peer: peer, ConfKept: true}
		if g := s.copysets[id]; g != nil {
			r.LeaderPeer = g.peers[0].GetId()
			r.Term = 1
			r.ConfVersion = 1
			r.Leader = r.LeaderPeer == peer
			if r.Leader {
				r.Peers = g.peers
			}
		}
		out = append(out, r)
	}
	return out
}

// obey founds copysets: nothing else is ordered.
func (s *servers) obey(n int, r *metav1.ChunkserverHeartbeatReply) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.GetElectionRevision() < s.revision[n] {
		return
	}
	s.revision[n] = r.GetElectionRevision()
	for _, o := range r.GetOrders() {
		peers := o.GetCreate().GetPeers()
		if o.GetCreate().GetJoin() || len(peers) == 0 || s.replicas[n][o.GetCopyset()] != 0 {
			continue
		}
		s.replicas[n][o.GetCopyset()] = o.GetCreate().GetPeer()
		if all := !slices.ContainsFunc(s.replicas[:], func(has map[uint64]uint64) bool { return has[o.GetCopyset()] == 0 }); all {
			s.copysets[o.GetCopyset()] = &group{peers: peers, state: copyset.New(nil, 0, 0), data: blocks{}}
		}
	}
}

// obeyed returns the lowest election revision that the chunkservers obey, and the highest.
func (s *servers) obeyed() (lowest, highest int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Min(s.revision[:]), slices.Max(s.revision[:])
}
