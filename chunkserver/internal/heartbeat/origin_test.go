package heartbeat

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// run is one process of a directory, whose log is at position.
func run(t *testing.T, fs vfs.FS, position *uint64) *Identity {
	t.Helper()
	i, err := OpenIdentity(fs, "d")
	if err != nil {
		t.Fatal(err)
	}
	i.Follow(func() uint64 { return *position })
	return i
}

// TestOrigin: what is told of the log does not rise by what was written while no metaserver took the directory, however often it was started.
func TestOrigin(t *testing.T) {
	fs := vfstest.NewMem()
	m := &fakeMeta{cluster: [16]byte{9}}
	at := uint64(0)
	expect := func(what string, i *Identity, origin, position uint64) {
		t.Helper()
		if run, from, to := i.origin.report(); run == 0 || from != origin || to != position {
			t.Errorf("%s: process %d tells %d and %d, want %d and %d", what, run, from, to, origin, position)
		}
	}
	register := func(i *Identity, meta Meta, taken bool) {
		t.Helper()
		if err := Register(t.Context(), meta, i, config(), 1); i.Confirmed() != taken || taken && err != nil {
			t.Fatalf("taken: %v, %v", i.Confirmed(), err)
		}
	}
	i := run(t, fs, &at)
	register(i, m, true)
	at = 50
	expect("the first process", i, 0, 50)
	i = run(t, fs, &at)
	register(i, refusing{m, codes.PermissionDenied}, false)
	at = 60 // closing the log writes to it
	i = run(t, fs, &at)
	expect("after a refusal", i, 50, 50)
	register(i, refusing{m, codes.Unavailable}, false)
	at = 70
	expect("without a metaserver", i, 50, 50)
	i = run(t, fs, &at)
	register(i, refusing{m, codes.Unavailable}, false)
	at = 80
	expect("without a metaserver again", i, 50, 50)
	m.reply = &metav1.ChunkserverHeartbeatReply{ElectionRevision: 1}
	if _, err := New(m, &fakeHost{}, i, config()).beat(); err != nil {
		t.Fatal(err)
	}
	if _, last := m.last(); last.GetLogOrigin() != 50 || last.GetLogPosition() != 50 || last.GetRun() == 0 {
		t.Errorf("the first heartbeat that is answered tells %v", last)
	}
	expect("once it is answered", i, 50, 80)
	at = 90
	expect("the next process", run(t, fs, &at), 90, 90)
}

// TestNewest: the word of an administrator counts once.
func TestNewest(t *testing.T) {
	fs := vfstest.NewMem()
	m := &fakeMeta{cluster: [16]byte{9}}
	at := uint64(5)
	register := func(want bool) {
		t.Helper()
		if err := Register(t.Context(), m, run(t, fs, &at), config(), 1); err != nil {
			t.Fatal(err)
		}
		if got := m.register[len(m.register)-1].GetNewest(); got != want {
			t.Errorf("registered as the newest one: %v", got)
		}
	}
	register(false)
	f, err := fs.Create("d/NEWEST")
	if err != nil {
		t.Fatal(err)
	}
	_ = f.Close()
	register(true)
	register(false)
}

// undecided is a metaserver that can not tell for some calls whether the chunkserver runs elsewhere.
type undecided struct {
	*fakeMeta
	calls int
}

func (u *undecided) RegisterChunkserver(ctx context.Context, r *metav1.RegisterChunkserverRequest, _ ...grpc.CallOption) (*metav1.RegisterChunkserverReply, error) {
	u.calls--
	if u.calls >= 0 {
		return nil, status.Error(codes.FailedPrecondition, "it was up elsewhere a moment ago")
	}
	return u.fakeMeta.RegisterChunkserver(ctx, r)
}

// TestUndecided: a chunkserver that may run elsewhere does not start before that is known.
func TestUndecided(t *testing.T) {
	at := uint64(1)
	m := &undecided{fakeMeta: &fakeMeta{cluster: [16]byte{9}}}
	i := run(t, vfstest.NewMem(), &at)
	if err := i.Claim(m.cluster, 7); err != nil {
		t.Fatal(err)
	}
	m.calls = 2
	if err := Register(t.Context(), m, i, config(), 1); err != nil || !i.Confirmed() {
		t.Errorf("in the end: %v", err)
	}
	m.calls = 1 << 30
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := Register(ctx, m, i, config(), 1); err == nil || errors.As(err, new(*RefusedError)) {
		t.Errorf("ended while it waited: %v", err)
	}
}
