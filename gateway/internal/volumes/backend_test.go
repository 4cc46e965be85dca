package volumes

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/volume"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fakeStore answers for all chunkservers: it knows the fence of each initiator and one access generation, and nothing of
// data. It is the metaserver too.
type fakeStore struct {
	mu       sync.Mutex
	hosts    map[string]*fakeHost
	byID     map[layout.InitiatorID]*fakeHost
	access   layout.AccessGeneration
	requests []chunkwire.Request
	numbers  map[number]bool
	early    uint64 // numbers that were given before a path moved
	repeated int    // requests that had the number of another one
	answer   chunkwire.Status
	keep     func(*chunkclient.Call) bool // see hold
}

// number names a mutation.
type number struct {
	initiator layout.InitiatorID
	epoch     layout.Epoch
	seq       layout.Seq
}

// fakeHost is an initiator: who owns its path, and the fence that the copysets have seen.
type fakeHost struct {
	id      layout.InitiatorID
	gateway uint64
	epoch   layout.Epoch
	fence   layout.Fence
}

func newFakeStore() *fakeStore {
	return &fakeStore{
		hosts: map[string]*fakeHost{}, byID: map[layout.InitiatorID]*fakeHost{}, numbers: map[number]bool{},
	}
}

// fakeNode is the metaserver as one gateway reaches it.
type fakeNode struct {
	f       *fakeStore
	gateway uint64
}

// Attach implements volume.Attacher.
func (n fakeNode) Attach(_ context.Context, _ layout.VolumeID, initiator string, had, seen layout.Epoch) (volume.Attachment, error) {
	f := n.f
	f.mu.Lock()
	defer f.mu.Unlock()
	h := f.hostLocked(initiator)
	if had == 0 || h.gateway != n.gateway || h.epoch != had {
		h.gateway = n.gateway
		h.epoch = h.epoch.Next(seen)
	}
	return volume.Attachment{Initiator: h.id, Epoch: h.epoch, Access: f.access}, nil
}

// Number implements volume.Attacher.
func (n fakeNode) Number(_ context.Context, _ layout.VolumeID, initiator string) (volume.Attachment, error) {
	n.f.mu.Lock()
	defer n.f.mu.Unlock()
	n.f.early++
	return volume.Attachment{Initiator: n.f.hostLocked(initiator).id, Epoch: layout.Early(n.f.early)}, nil
}

func (f *fakeStore) hostLocked(initiator string) *fakeHost {
	h := f.hosts[initiator]
	if h == nil {
		h = &fakeHost{id: layout.InitiatorID(len(f.hosts) + 1)}
		f.hosts[initiator], f.byID[h.id] = h, h
	}
	return h
}

// serve judges a request as a copyset does.
func (f *fakeStore) serve(r *chunkwire.Request) chunkwire.Result {
	f.mu.Lock()
	defer f.mu.Unlock()
	h := f.byID[r.Initiator]
	switch {
	case r.Fence.Compare(h.fence) < 0:
		return chunkwire.Result{Status: chunkwire.StaleFence, Fence: h.fence}
	case r.AccessGeneration < f.access:
		return chunkwire.Result{Status: chunkwire.StaleAccess, AccessGeneration: f.access}
	}
	h.fence = r.Fence
	if r.Op == chunkwire.Raise {
		return chunkwire.Result{Status: chunkwire.OK, Fence: r.Fence}
	}
	f.requests = append(f.requests, *r)
	if n := (number{r.Initiator, r.Fence.Epoch, r.Seq}); r.Seq != 0 && f.numbers[n] {
		f.repeated++
	} else {
		f.numbers[n] = true
	}
	if f.answer != 0 {
		return chunkwire.Result{Status: f.answer}
	}
	return chunkwire.Result{Status: chunkwire.OK}
}

// last returns the last request that was served.
func (f *fakeStore) last() chunkwire.Request {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.requests[len(f.requests)-1]
}

// Start implements chunkclient.Link.
func (f *fakeStore) Start(c *chunkclient.Call) {
	if c.Request.Op == chunkwire.ConfirmLeader { // never confirmed, so that a request without a response is retried
		c.Finish(nil, chunkwire.Result{Status: chunkwire.Invalid}, nil)
		return
	}
	if c.Request.Op == chunkwire.FindChunks { // refused, so that no chunk is skipped
		c.Finish(nil, chunkwire.Result{Status: chunkwire.Invalid}, nil)
		return
	}
	f.mu.Lock()
	kept := f.keep != nil && c.Request.Op != chunkwire.Raise && f.keep(c)
	f.mu.Unlock()
	if kept {
		return
	}
	resp := f.serve(&c.Request)
	var data []byte
	if c.Request.Op == chunkwire.Read {
		data = make([]byte, c.Request.Length)
		for i := range data {
			data[i] = byte((int(c.Request.Offset) + i) / sector)
		}
	}
	c.Finish(data, resp, nil)
}

// Close implements chunkclient.Link.
func (f *fakeStore) Close() {}

const testVolume layout.VolumeID = 5

// wanted is the proof of initiators that are there.
type wanted struct{}

// Await implements volume.Proof.
func (wanted) Await(context.Context) error { return nil }

// testBackends are the backends of the first gateway before f.
func testBackends(t *testing.T, f *fakeStore) *backends { return backendsOf(t, f, fakeNode{f, 1}) }

// backendsOf are the backends of a gateway before f that asks node for epochs.
func backendsOf(t *testing.T, f *fakeStore, node volume.Attacher) *backends {
	t.Helper()
	r := chunkclient.NewRouter(chunkclient.Options{Dial: func(string) (chunkclient.Link, error) { return f, nil }})
	r.SetDirectory(chunkclient.Directory{
		Members:   map[layout.CopysetID][]layout.ChunkserverID{1: {1}},
		Addresses: map[layout.ChunkserverID]string{1: "x"},
	})
	bs := newBackends(r, node, 1<<20)
	_, bs.reserver = newFakeMeta(1)
	t.Cleanup(func() {
		r.Close()
		bs.client.Wait()
	})
	bs.newProof = func() volume.Proof { return wanted{} }
	bs.Update(testVolumes(0), func(layout.VolumeID, string) bool { return true })
	return bs
}

func testVolumes(access layout.AccessGeneration) map[layout.VolumeID]State {
	return map[layout.VolumeID]State{testVolume: {Reservations: unreserved(access), Placement: &layout.Map{
		Volume: testVolume, Size: 1 << 20, ChunkSize: 1 << 20, StripeUnit: 1 << 20, StripeCount: 1,
		Ranges: []layout.Range{{Chunks: 1, Copysets: []layout.CopysetID{1}}},
	}}}
}

// TestPathMoves: the path goes to and fro between the backends of two gateways. No command fails, one that has ended by then is not
// served, and the moves are counted.
func TestPathMoves(t *testing.T) {
	f := newFakeStore()
	bs := testBackends(t, f)
	m := bs.open(testVolume, "iqn.a")
	other := backendsOf(t, f, fakeNode{f, 2}).open(testVolume, "iqn.a")
	block := make([]byte, 4096)
	must(t, m.Write(t.Context(), block, 0))
	for i := range 3 {
		must(t, other.Write(t.Context(), block, 0))
		ended, end := context.WithCancel(t.Context())
		end()
		if err := m.Write(ended, block, 0); !errors.Is(err, context.Canceled) {
			t.Fatalf("a command that has ended: %v", err)
		}
		if epoch := f.last().Fence.Epoch; epoch != layout.Epoch(2+2*i) {
			t.Fatalf("move %d: epoch %d", i, epoch)
		}
		must(t, m.Write(t.Context(), block, 0))
		must(t, m.Read(t.Context(), block, 0))
		if epoch := f.last().Fence.Epoch; epoch != layout.Epoch(3+2*i) {
			t.Fatalf("move %d: epoch %d", i, epoch)
		}
	}
	if n := bs.moves.total.Load(); n != 3 {
		t.Errorf("%d moves", n)
	}
}

// TestAccessTakenAway: the backend of an initiator that lost its right fails for good, others go on under the new
// generation.
func TestAccessTakenAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeStore()
		bs := testBackends(t, f)
		denied, kept := bs.open(testVolume, "iqn.a"), bs.open(testVolume, "iqn.b")
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		block := make([]byte, 512)
		must(t, denied.Write(ctx, block, 0))
		f.mu.Lock()
		f.access = 1
		f.mu.Unlock()
		results := make(chan error, 2)
		go func() { results <- denied.Write(ctx, block, 0) }()
		synctest.Wait()
		bs.Update(testVolumes(1), func(_ layout.VolumeID, initiator string) bool { return initiator == "iqn.b" })
		if err := <-results; !errors.Is(err, backend.ErrAccessRevoked) {
			t.Fatalf("got %v, want ErrAccessRevoked", err)
		}
		must(t, kept.Write(ctx, block, 0))
		if again := bs.open(testVolume, "iqn.a"); again == denied {
			t.Fatal("the revoked backend is handed out again")
		}
	})
}

// TestReadOfAPartOfASector: an initiator may expect less than the CDB asks for, also not a whole sector.
func TestReadOfAPartOfASector(t *testing.T) {
	m := testBackends(t, newFakeStore()).open(testVolume, "iqn.a")
	for _, length := range []int{1, 511, 512, 513, 1000, 4096, 10000} {
		p := make([]byte, length)
		must(t, m.Read(context.Background(), p, 3*sector))
		for i := range p {
			if want := byte((3*sector + i) / sector); p[i] != want {
				t.Fatalf("%d bytes: byte %d is %d, want %d", length, i, p[i], want)
			}
		}
	}
}

func TestErrorsHaveTheirOwnMeaning(t *testing.T) {
	for answer, want := range map[chunkwire.Status]error{
		chunkwire.NoSpace: backend.ErrNoSpace, chunkwire.Checksum: backend.ErrMedium,
	} {
		f := newFakeStore()
		f.answer = answer
		m := testBackends(t, f).open(testVolume, "iqn.a")
		if err := m.Write(context.Background(), make([]byte, 512), 0); !errors.Is(err, want) {
			t.Errorf("status %d: got %v, want %v", answer, err, want)
		}
	}
	f := newFakeStore()
	if m := testBackends(t, f).open(99, "iqn.a"); m != nil {
		t.Error("a volume that is not exported has a backend")
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
