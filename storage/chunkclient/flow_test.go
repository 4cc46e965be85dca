package chunkclient

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// linkFunc is a Link that calls a function.
type linkFunc func(*Call)

func (f linkFunc) Start(c *Call) { f(c) }
func (linkFunc) Close()          {}

// routerOver returns a router for the copysets 1 to 4, on two chunkservers that start stands for.
func routerOver(start linkFunc) *Router {
	r := NewRouter(Options{Dial: func(string) (Link, error) { return start, nil }})
	both := []layout.ChunkserverID{1, 2}
	r.SetDirectory(Directory{
		Members:   map[layout.CopysetID][]layout.ChunkserverID{1: both, 2: both, 3: both, 4: both},
		Addresses: map[layout.ChunkserverID]string{1: "1", 2: "2"},
	})
	return r
}

// TestWindowDoesNotLeak: whichever way requests end, nothing stays in a window or a queue.
func TestWindowDoesNotLeak(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := routerOver(func(c *Call) {
			if c.Request.Op == chunkwire.ConfirmLeader && c.Request.Copyset > 2 {
				return // or lost requests would rarely expire
			}
			dice := rand.IntN(40)
			time.AfterFunc(rand.N(20*time.Millisecond)<<(dice/37*7), func() {
				switch dice {
				case 0:
				case 1:
					c.Finish(nil, chunkwire.Result{}, errors.New("broken"))
				case 2:
					c.Finish(nil, chunkwire.Result{Status: chunkwire.NotLeader}, nil)
				default:
					c.Finish(nil, chunkwire.Result{Status: chunkwire.OK}, nil)
				}
			})
		})
		var wg sync.WaitGroup
		for range 64 {
			wg.Go(func() {
				for range 40 {
					sendAny(r)
				}
			})
		}
		wg.Wait()
		time.Sleep(time.Minute)
		if s := r.Stats(); s.Waited == 0 || s.Retries.Timeout == 0 || s.Retries.Link == 0 || s.Retries.Leader == 0 {
			t.Errorf("not all cases occurred: %+v", s)
		}
		for cs, l := range r.mu.links {
			s := l.flow.stats(r.now())
			l.flow.mu.Lock()
			if m := &l.flow.mu; s.InFlight != 0 || s.Waiting != 0 || len(m.stalled) != 0 || m.first != nil || m.last != nil || m.due != 0 {
				t.Errorf("chunkserver %d: %+v, stalled %v, first %p, timer at %v", cs, s, m.stalled, m.first, m.due)
			}
			l.flow.mu.Unlock()
		}
	})
}

// sendAny sends a random read, which may be canceled, or refused in its turn.
func sendAny(r *Router) {
	ctx, cancel := context.WithTimeout(context.Background(), rand.N(4*time.Second))
	defer cancel()
	var a Attempt
	r.Begin(&a, &chunkwire.Request{
		Op: chunkwire.Read, Copyset: 1 + rand.N[layout.CopysetID](4), Chunk: layout.ChunkID{Volume: 1 + rand.N[layout.VolumeID](3)},
		Length: 4096 << rand.IntN(10),
	}, nil)
	_ = a.Send(ctx, nil, Turn{Weight: rand.IntN(200), Within: rand.N(100 * time.Millisecond)}, nil)
	_, _ = a.End(ctx, nil, func(*chunkwire.Request) error {
		if rand.IntN(8) == 0 {
			return ErrStopped
		}
		return nil
	})
}

// TestChunkserverShortensTheQueue: a client with one volume shrinks its window when the chunkserver reports others.
func TestChunkserverShortensTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		began := time.Now()
		free := began
		r := routerOver(func(c *Call) {
			mu.Lock()
			defer mu.Unlock()
			free = time.Now().Add(max(time.Until(free), 0) + 2*time.Millisecond)
			result := chunkwire.Result{Status: chunkwire.OK, Shared: time.Since(began) > time.Second}
			time.AfterFunc(time.Until(free), func() { c.Finish(nil, result, nil) })
		})
		write := chunkwire.Request{Op: chunkwire.Write, Copyset: 1, Chunk: layout.ChunkID{Volume: 1}, Data: make([]byte, 1<<20)}
		var wg sync.WaitGroup
		for range 64 {
			wg.Go(func() {
				for time.Since(began) < 2*time.Second {
					_, _ = r.Do(t.Context(), &write, nil)
				}
			})
		}
		time.Sleep(time.Second)
		alone := r.Stats().Windows[1]
		time.Sleep(time.Second - time.Millisecond)
		if shared := r.Stats().Windows[1]; alone.InFlight < 16<<20 || shared.InFlight > 4<<20 {
			t.Errorf("alone %+v, shared %+v", alone, shared)
		}
		wg.Wait()
	})
}

// TestSmallHasItsOwnStream: a small request is served while the chunkserver is not reading the stream of a large one.
func TestSmallHasItsOwnStream(t *testing.T) {
	release := make(chan struct{})
	e := &echo{answer: func(r *chunkv1.Request) *chunkv1.Response {
		if r.GetSeq() == 1 {
			<-release
		}
		return &chunkv1.Response{Status: chunkv1.Status_STATUS_OK}
	}}
	address, _ := serve(t, e, "127.0.0.1:0")
	r := routerTo(map[layout.ChunkserverID]string{1: address})
	defer r.Close()
	defer close(release)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	write := chunkwire.Request{Op: chunkwire.Write, Copyset: 1, Data: make([]byte, chunkwire.LargeMin)}
	if _, err := r.Do(ctx, &write, nil); err != nil {
		t.Fatal(err)
	}
	testenv.Eventually(t, "the second stream is up", func() bool { return r.mu.links[1].Link.(*routes).direct.large.Load().conn.Load() != nil })
	var a Attempt
	write.Seq = 1
	r.Begin(&a, &write, nil)
	testenv.Eventually(t, "the large request arrives", func() bool {
		e.mu.Lock()
		defer e.mu.Unlock()
		return e.seen[len(e.seen)-1].GetSeq() == 1
	})
	if _, err := r.Do(ctx, &chunkwire.Request{Op: chunkwire.Write, Copyset: 1, Data: block(1)}, nil); err != nil {
		t.Fatal(err)
	}
}
