package heartbeat

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// slowHost has a settled, quiesced copyset. Its orders last until release is closed.
type slowHost struct {
	fakeHost
	// begun gets the copyset of each order for an existing peer.
	begun   chan layout.CopysetID
	release chan struct{}
}

func (h *slowHost) Reports() []multiraft.Report {
	r := h.fakeHost.Reports()
	r[0].Takeover, r[0].Confirmed, r[0].Settled, r[0].OtherHistory, r[0].QuietPeriod = 2, 3, true, true, 1
	return r
}

func (h *slowHost) Join(context.Context, layout.CopysetID, layout.PeerID) error {
	<-h.release
	return nil
}

func (h *slowHost) Group(id layout.CopysetID) *multiraft.Group {
	h.begun <- id
	<-h.release
	return nil
}

// respond sets the response to all heartbeats, and waits for a few.
func (m *fakeMeta) respond(r *metav1.ChunkserverHeartbeatReply, err error) {
	m.mu.Lock()
	m.reply, m.beatErr = r, err
	m.mu.Unlock()
	time.Sleep(2*interval + time.Millisecond)
}

func (m *fakeMeta) lastBeat() *metav1.ChunkserverHeartbeatRequest {
	_, r := m.last()
	return r
}

// TestTakeOverOrder: a takeover does not wait for other orders, but for its revision to be stored. One of an earlier election is
// rejected. The copyset is not settled while an order that may change it is running.
func TestTakeOverOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, m, _, _ := newBeat(t)
		h := &slowHost{begun: make(chan layout.CopysetID, 10), release: make(chan struct{})}
		b.host = h
		go func() { _ = b.Run(t.Context()) }()
		orders := func(revision int64, all ...*metav1.Order) {
			m.respond(&metav1.ChunkserverHeartbeatReply{ElectionRevision: revision, Orders: all}, nil)
		}
		takeOver := &metav1.Order{Copyset: 5, Do: &metav1.Order_TakeOver{TakeOver: &metav1.TakeOver{Number: 3, Peer: 51}}}

		orders(5, &metav1.Order{Copyset: 6, Do: &metav1.Order_Create{Create: &metav1.CreatePeer{Peer: 61, Join: true}}})
		orders(4, takeOver)
		if len(h.begun) != 0 {
			t.Fatal("an order of an earlier election has begun")
		}
		orders(5, &metav1.Order{Copyset: 7, Do: &metav1.Order_Change{Change: &metav1.ChangeMembers{}}})
		if id := <-h.begun; id != 7 || len(m.lastBeat().GetCopysets()) != 0 {
			t.Fatalf("copyset %d has an order, or copyset 5 is not quiesced", id)
		}

		orders(6, takeOver)
		r := m.lastBeat()
		if len(h.begun) != 1 || r.GetElectionRevision() != 6 || len(r.GetCopysets()) != 1 {
			t.Fatalf("%d orders have begun: %v", len(h.begun), r)
		}
		if c := r.GetCopysets()[0]; c.GetSettled() || c.GetTakeover() != 2 || c.GetConfirmed() != 3 || !c.GetOtherHistory() {
			t.Errorf("during the order: %v", c)
		}

		orders(6)
		close(h.release)
		synctest.Wait()
		if left := b.accepted.copysets(); len(left) != 0 {
			t.Errorf("orders are still counted: %v", left)
		}
	})
}

// TestLeave: a stop waits for the response to a heartbeat that announces it, for as long as takeovers are pending, but not for ever.
func TestLeave(t *testing.T) {
	for name, c := range map[string]struct {
		pending     time.Duration
		err         error
		least, most time.Duration
	}{
		"nothing pending": {most: intervalMin},
		"takeovers":       {pending: 400 * time.Millisecond, least: 400 * time.Millisecond, most: 400*time.Millisecond + intervalMin},
		"no end":          {pending: time.Hour, least: leaveMax, most: leaveMax},
		"no metaserver":   {pending: time.Hour, err: errors.New("down"), least: leaveMax, most: leaveMax},
	} {
		synctest.Test(t, func(t *testing.T) {
			b, m, _, _ := newBeat(t)
			go func() { _ = b.Run(t.Context()) }()
			m.respond(&metav1.ChunkserverHeartbeatReply{TakeoversPending: c.pending > 0}, c.err)
			if m.lastBeat().GetLeaving() {
				t.Errorf("%s: leaving before the stop", name)
			}
			defer time.AfterFunc(c.pending, func() {
				m.mu.Lock()
				defer m.mu.Unlock()
				m.reply = &metav1.ChunkserverHeartbeatReply{}
			}).Stop()
			began := time.Now()
			b.Leave()
			if d := time.Since(began); d < c.least || d > c.most || !m.lastBeat().GetLeaving() {
				t.Errorf("%s: waited %v, leaving: %v", name, d, m.lastBeat().GetLeaving())
			}
		})
	}
}
