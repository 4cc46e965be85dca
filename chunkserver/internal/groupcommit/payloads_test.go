package groupcommit

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
)

// stepped is a Writer whose stores and syncs of payloads each end when the test says so. An update is named
// "copyset.index".
type stepped struct {
	*Writer
	t                       *testing.T
	stored, synced          chan struct{}
	stores, syncs, appended [][]string // the calls that have begun
	stop                    func()
}

const steppedLarge = 1 << 20

func names(us []raftlog.Update) (out []string) {
	for _, u := range us {
		out = append(out, fmt.Sprintf("%d.%d", u.Copyset, u.Entries[0].GetIndex()))
	}
	return out
}

func newStepped(t *testing.T) *stepped {
	s := &stepped{t: t, stored: make(chan struct{}), synced: make(chan struct{})}
	s.Writer = New(sched.NewClock(nil), &fakeLog{
		loading: func(us []raftlog.Update) { s.stores = append(s.stores, names(us)); <-s.stored },
		syncing: func(us []raftlog.Update) { s.syncs = append(s.syncs, names(us)); <-s.synced },
		answer:  func(us []raftlog.Update) error { s.appended = append(s.appended, names(us)); return nil },
	}, 4, steppedLarge, Hooks{})
	ctx, cancel := context.WithCancel(t.Context())
	go s.Run(ctx)
	s.stop = func() {
		cancel()
		close(s.stored)
		close(s.synced)
		<-s.stopped
	}
	return s
}

func (s *stepped) post(id layout.CopysetID, index uint64, size int) {
	s.Post(raftlog.Update{Copyset: id, Entries: []*raftpb.Entry{{Index: &index, Data: make([]byte, size)}}}, nil)
	synctest.Wait()
}

func (s *stepped) end(call chan struct{}) {
	call <- struct{}{}
	synctest.Wait()
}

func (s *stepped) expect(what string, got [][]string, want string) {
	s.t.Helper()
	if fmt.Sprint(got) != want {
		s.t.Errorf("%s %v, want %s", what, got, want)
	}
}

// TestSmallWaitsOnlyForItsCopyset: a small entry behind a payload is appended with it, while later payloads of any
// copyset are still being stored.
func TestSmallWaitsOnlyForItsCopyset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStepped(t)
		defer s.stop()
		s.post(1, 1, steppedLarge)
		s.post(2, 1, steppedLarge)
		s.post(1, 2, 1)
		s.post(2, 2, 1)
		s.post(3, 1, 1)
		s.end(s.stored)
		s.expect("before the sync: appended", s.appended, "[[3.1]]")
		s.end(s.synced)
		s.post(1, 3, 1)
		s.expect("appended", s.appended, "[[3.1] [1.1 1.2] [1.3]]")
		if got := s.Queued(); got != 1 {
			t.Errorf("%d bytes are queued, want those of entry 2.2", got)
		}
		s.end(s.stored)
		s.end(s.synced)
		s.expect("appended", s.appended, "[[3.1] [1.1 1.2] [1.3] [2.1 2.2]]")
	})
}

// TestStoresDuringSync: payloads are stored while a sync runs, but only a later sync makes them durable.
func TestStoresDuringSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStepped(t)
		defer s.stop()
		for index := range uint64(3) {
			s.post(1, index+1, steppedLarge)
			s.end(s.stored)
		}
		s.expect("stores", s.stores, "[[1.1] [1.2] [1.3]]")
		s.end(s.synced)
		s.expect("syncs", s.syncs, "[[1.1] [1.2 1.3]]")
		s.expect("appended", s.appended, "[[1.1]]")
	})
}

// TestUnsyncedBound: a stalled sync stops the stores, and a stop writes what is left, in order.
func TestUnsyncedBound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStepped(t)
		for index, size := range []int{steppedLarge, unsyncedMax} {
			s.post(1, uint64(index+1), size)
			s.end(s.stored)
		}
		s.post(1, 3, steppedLarge)
		s.post(1, 4, 1)
		s.expect("stores", s.stores, "[[1.1] [1.2]]")
		s.end(s.synced)
		s.expect("stores", s.stores, "[[1.1] [1.2] [1.3]]")
		s.stop()
		var all []string
		for _, a := range s.appended {
			all = append(all, a...)
		}
		s.expect("appended", [][]string{all}, "[[1.1 1.2 1.3 1.4]]")
	})
}
