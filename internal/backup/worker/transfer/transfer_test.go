package transfer

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	workerv1 "github.com/ashlar-storage/ashlar/api/worker/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

const (
	block = layout.BlockSize
	size  = 8 << 20
	// snapshotCut is the snapshot of exports.
	snapshotCut = 7
)

// cluster is a metaserver with one volume, which is also its snapshot.
type cluster struct {
	metav1.AdminClient
	sync.Mutex
	data    []byte
	workers []string
	// tickets has the cut of each valid ticket.
	tickets map[string]uint64
	// denied is the error of calls with data, and chunkservers that of the workers' I/O.
	denied, chunkservers error
	// grants is the last epoch. Those up to fenced are revoked.
	grants, fenced uint64
	// relayed counts the calls whose data has passed through the metaserver.
	relayed   int
	fallbacks []string
	// slots, if it is set, replaces the slots of new workers.
	slots *slots
}

func newCluster() *cluster {
	c := &cluster{data: make([]byte, size), tickets: map[string]uint64{}}
	_, _ = rand.Read(c.data)
	return c
}

func (c *cluster) set(f func()) {
	c.Lock()
	defer c.Unlock()
	f()
}

func (c *cluster) OpenTransfer(_ context.Context, q *metav1.OpenTransferRequest, _ ...grpc.CallOption) (*metav1.OpenTransferReply, error) {
	c.Lock()
	defer c.Unlock()
	ticket := rand.Text()
	c.tickets[ticket] = q.GetCut()
	return &metav1.OpenTransferReply{Workers: slices.Clone(c.workers), Ticket: []byte(ticket)}, nil
}

func (c *cluster) ReadSnapshot(_ context.Context, q *metav1.ReadSnapshotRequest, _ ...grpc.CallOption) (*metav1.ReadSnapshotReply, error) {
	c.Lock()
	defer c.Unlock()
	out := &metav1.ReadSnapshotReply{}
	for _, r := range q.GetRanges() {
		out.Data = append(out.Data, c.data[r.GetOffset():][:r.GetLength()]...)
	}
	out.Crcs = layout.AppendCRCs(nil, out.GetData(), 0)
	c.relayed += min(len(q.GetRanges()), 1)
	return out, c.denied
}

func (c *cluster) WriteImport(_ context.Context, q *metav1.WriteImportRequest, _ ...grpc.CallOption) (*metav1.WriteImportReply, error) {
	c.Lock()
	defer c.Unlock()
	for _, p := range q.GetPieces() {
		copy(c.data[p.GetOffset():], p.GetData())
	}
	c.relayed += min(len(q.GetPieces()), 1)
	return &metav1.WriteImportReply{}, c.denied
}

func (c *cluster) resolve(_ context.Context, q *metav1.ResolveTransferRequest) (*metav1.ResolveTransferReply, error) {
	c.Lock()
	defer c.Unlock()
	cut, ok := c.tickets[string(q.GetTicket())]
	if !ok {
		return &metav1.ResolveTransferReply{Refusal: "unknown ticket"}, nil
	}
	out := &metav1.ResolveTransferReply{Volume: &metav1.VolumeVersion{Version: cut, Size: size}}
	if q.GetGrant() && cut == 0 {
		c.grants++
		out.Grant = &metav1.WriteGrant{Epoch: c.grants}
	}
	return out, nil
}

// access is a worker's access to the volume.
type access struct {
	volumeio.Snapshot
	volumeio.Destination
	c     *cluster
	epoch uint64
}

func (a *access) Read(_ context.Context, offset int64, data []byte, crcs []uint32) error {
	a.c.Lock()
	defer a.c.Unlock()
	copy(data, a.c.data[offset:])
	copy(crcs, layout.AppendCRCs(nil, data, 0))
	return a.c.chunkservers
}

func (a *access) Write(_ context.Context, offset int64, data []byte, crcs []uint32) error {
	a.c.Lock()
	defer a.c.Unlock()
	switch {
	case a.epoch <= a.c.fenced:
		return volumeio.ErrFenced
	case layout.VerifyBlocks(data, crcs) >= 0:
		return errors.New("wrong checksum")
	case a.c.chunkservers == nil:
		copy(a.c.data[offset:], data)
	}
	return a.c.chunkservers
}

type testWorker struct {
	*Server
	grpc    *grpc.Server
	address string
}

func listen(t *testing.T) net.Listener {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	return l
}

// addWorker starts a worker. It fails the test if it receives a user's token.
func (c *cluster) addWorker(t *testing.T, id *trust.Identity) testWorker {
	t.Helper()
	s := New(Options{
		Identity: id,
		Resolve: func(ctx context.Context, q *metav1.ResolveTransferRequest) (*metav1.ResolveTransferReply, error) {
			if trust.TokenOf(ctx) != "" {
				t.Error("the worker has received a token")
			}
			return c.resolve(ctx, q)
		},
		Snapshot: func(*metav1.VolumeVersion) (volumeio.Snapshot, error) { return &access{c: c}, nil },
		Destination: func(_ *metav1.VolumeVersion, g *metav1.WriteGrant) (volumeio.Destination, error) {
			return &access{c: c, epoch: g.GetEpoch()}, nil
		},
	})
	s.slots = cmp.Or(c.slots, s.slots)
	l := listen(t)
	w := testWorker{s, s.GRPC(), l.Addr().String()}
	var wg sync.WaitGroup
	wg.Go(func() { _ = w.grpc.Serve(l) })
	t.Cleanup(func() { w.grpc.Stop(); wg.Wait() })
	c.set(func() { c.workers = append(c.workers, w.address) })
	return w
}

// age makes the worker check its tickets again.
func (w testWorker) age() {
	w.sessions.mu.Lock()
	defer w.sessions.mu.Unlock()
	for ticket, se := range w.sessions.mu.byTicket {
		se.checked = se.checked.Add(-trustFor)
		w.sessions.mu.byTicket[ticket] = se
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// user has an import and an export of the volume.
type user struct {
	c       *cluster
	in, out *Client
}

func (c *cluster) user(t *testing.T, o ClientOptions) user {
	o.Admin, o.Timeout, o.Fallback = c, time.Minute, func(reason string) { c.set(func() { c.fallbacks = append(c.fallbacks, reason) }) }
	u := user{c: c, in: NewClient(o)}
	o.Cut = snapshotCut
	u.out = NewClient(o)
	t.Cleanup(func() { u.in.Close(); u.out.Close() })
	return u
}

// roundTrip writes new data in concurrent calls, and reads it back.
func (u user) roundTrip(ctx context.Context) error {
	var g errgroup.Group
	for at := uint64(0); at < size; at += size / 4 {
		g.Go(func() error {
			want := make([]byte, 40*block)
			_, _ = rand.Read(want)
			crcs := layout.AppendCRCs(nil, want, 0)
			if err := u.in.Write(ctx, []*metav1.ImportPiece{{Offset: at, Data: want[:block], Crcs: crcs[:1]}, {Offset: at + 9*block, Data: want[block:], Crcs: crcs[1:]}}); err != nil {
				return err
			}
			got, sums, err := u.out.Read(ctx, []*metav1.Change{{Offset: at, Length: block}, {Offset: at + 9*block, Length: 39 * block}}, make([]byte, len(want)))
			if err == nil && (!bytes.Equal(got, want) || !slices.Equal(sums, crcs)) {
				err = fmt.Errorf("wrong data at %d", at)
			}
			return err
		})
	}
	return g.Wait()
}

// check makes a round trip. reason is part of the reason for the fallback, or empty if the data must pass through workers.
func (u user) check(t *testing.T, reason string) {
	t.Helper()
	must(t, u.roundTrip(t.Context()))
	c := u.c
	if reason == "" && (c.relayed > 0 || len(c.fallbacks) > 0) || reason != "" && (len(c.fallbacks) != 2 || !strings.Contains(c.fallbacks[0], reason)) {
		t.Fatalf("%d calls through the metaserver, notes %q; want the reason %q", c.relayed, c.fallbacks, reason)
	}
}

func TestSurvivesFaults(t *testing.T) {
	c := newCluster()
	first := c.addWorker(t, nil)
	second := c.addWorker(t, nil)
	u := c.user(t, ClientOptions{})
	u.check(t, "")
	if first.Active() != 2 || second.Active() != 0 || c.grants != 1 {
		t.Errorf("%d and %d transfers, %d grants", first.Active(), second.Active(), c.grants)
	}
	first.age()
	u.check(t, "")
	if c.grants != 1 {
		t.Errorf("%d grants after checking the ticket again", c.grants)
	}
	c.set(func() { c.fenced = c.grants })
	u.check(t, "")
	if c.grants != 2 {
		t.Errorf("%d grants after one was revoked", c.grants)
	}
	c.set(func() { clear(c.tickets) }) // a failover
	first.age()
	u.check(t, "")
	first.grpc.Stop()
	u.check(t, "")
	second.grpc.Stop()
	u.check(t, second.address+" failed")

	c.addWorker(t, nil)
	c.relayed = 0
	c.fallbacks = nil
	for _, client := range []*Client{u.in, u.out} {
		client.route.mu.chosen = time.Now().Add(-avoidFor)
	}
	u.check(t, "")
}

func TestFallback(t *testing.T) {
	for reason, prepare := range map[string]func(*cluster, *ClientOptions){
		"no worker is available": func(*cluster, *ClientOptions) {},
		"a console":              func(c *cluster, o *ClientOptions) { c.addWorker(t, nil); o.NoWorkers = "a console" },
		"connection refused":     func(c *cluster, _ *ClientOptions) { c.workers = []string{freeport.Address(t)} },
		"unknown ticket":         func(c *cluster, _ *ClientOptions) { c.workers = []string{newCluster().addWorker(t, nil).address} },
		"no route":               func(c *cluster, _ *ClientOptions) { c.addWorker(t, nil); c.chunkservers = errors.New("no route") },
	} {
		t.Run(reason, func(t *testing.T) {
			c := newCluster()
			o := ClientOptions{}
			prepare(c, &o)
			u := c.user(t, o)
			must(t, u.roundTrip(t.Context()))
			u.check(t, reason)
		})
	}
}

// TestErrorsOfTheCluster: the command fails with the metaserver's error, and does not blame the worker.
func TestErrorsOfTheCluster(t *testing.T) {
	for name, fault := range map[string]func(*cluster){
		"the user was removed": func(c *cluster) { clear(c.tickets) },
		"the disks are full":   func(c *cluster) { c.chunkservers = errors.New("full") },
	} {
		c := newCluster()
		want := errors.New(name)
		w := c.addWorker(t, nil)
		u := c.user(t, ClientOptions{})
		u.check(t, "")
		c.set(func() { fault(c); c.denied = want })
		w.age()
		if err := u.roundTrip(t.Context()); !errors.Is(err, want) || len(c.fallbacks) > 0 {
			t.Errorf("%s: %v, notes %q", name, err, c.fallbacks)
		}
	}
}

func TestClosedCluster(t *testing.T) {
	authority := trusttest.Closed(t)
	c := newCluster()
	c.addWorker(t, authority.Machine(t, trust.Gateway)) // not a worker, so the client passes over it
	w := c.addWorker(t, authority.Machine(t, trust.Worker))
	c.user(t, ClientOptions{Identity: authority.Machine(t, trust.Metaserver)}).check(t, "")
	if w.Active() != 2 {
		t.Errorf("the worker has %d transfers", w.Active())
	}
	c.workers = c.workers[1:]
	c.user(t, ClientOptions{}).check(t, "requires TLS")
}

func TestBadRequests(t *testing.T) {
	c := newCluster()
	c.tickets = map[string]uint64{"export": snapshotCut, "import": 0}
	w, err := dial(nil, c.addWorker(t, nil).address)
	must(t, err)
	defer w.close()
	client := workerv1.NewTransferClient(w.conn)
	before := bytes.Clone(c.data)
	with := func(ticket string) context.Context {
		return metadata.AppendToOutgoingContext(t.Context(), ticketKey, ticket)
	}
	read := func(ctx context.Context, ranges ...*workerv1.Range) error {
		stream, err := client.Read(ctx, &workerv1.ReadRequest{Ranges: ranges})
		must(t, err)
		_, err = stream.Recv()
		return err
	}
	write := func(ctx context.Context, blocks int, r *workerv1.Range) error {
		stream, err := client.Write(ctx)
		must(t, err)
		data := make([]byte, blocks*block)
		_ = stream.Send(&workerv1.WriteRequest{Data: data, Crcs: layout.AppendCRCs(nil, data, 0), Ranges: []*workerv1.Range{r}}) // the reply has the error
		_, err = stream.CloseAndRecv()
		return err
	}
	one := &workerv1.Range{Length: block}
	for name, x := range map[string]struct {
		err  error
		want codes.Code
	}{
		"a good read":          {read(with("export"), one), codes.OK},
		"no ticket":            {read(t.Context(), one), codes.Unauthenticated},
		"an unknown ticket":    {write(with("other"), 1, one), codes.Unauthenticated},
		"reading an import":    {read(with("import"), one), codes.Unauthenticated},
		"writing an export":    {write(with("export"), 1, one), codes.Unauthenticated},
		"part of a block":      {read(with("export"), &workerv1.Range{Length: 512}), codes.InvalidArgument},
		"beyond the end":       {write(with("import"), 1, &workerv1.Range{Offset: size, Length: block}), codes.InvalidArgument},
		"an overflow":          {read(with("export"), &workerv1.Range{Offset: 1<<64 - block, Length: 2 * block}), codes.InvalidArgument},
		"too much":             {read(with("export"), one, &workerv1.Range{Length: volumeio.TransferMax}), codes.InvalidArgument},
		"too many ranges":      {read(with("export"), slices.Repeat([]*workerv1.Range{one}, rangesMax+1)...), codes.InvalidArgument},
		"a huge list":          {read(with("export"), slices.Repeat([]*workerv1.Range{{}}, 1<<16)...), codes.Internal},
		"less data than range": {write(with("import"), 1, &workerv1.Range{Length: 2 * block}), codes.InvalidArgument},
		"too much data":        {write(with("import"), volumeio.TransferMax/block+1, one), codes.Internal},
	} {
		if status.Code(x.err) != x.want {
			t.Errorf("%s: %v, want %v", name, x.err, x.want)
		}
	}
	if !bytes.Equal(c.data, before) {
		t.Error("a rejected call has changed the volume")
	}
}
