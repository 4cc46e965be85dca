package volumes

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/vpd"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// unreserved returns the reservations of a volume that was never reserved.
func unreserved(access layout.AccessGeneration) *backend.Reservations {
	return &backend.Reservations{Access: uint64(access), State: &reservation.State{}}
}

// fakeMeta is a metaserver that loses its first responses.
type fakeMeta struct {
	metav1.NodeClient
	mu    sync.Mutex
	lose  int
	late  bool // the read that precedes a change is not lost
	deny  bool
	wrong string // the initiator whose requests are invalid
	got   []*metav1.ReserveRequest
	reply *metav1.VolumeReservations
	// These fields control resets.
	awaited      []uint64
	awaiting     time.Duration
	awaitErr     error
	awaitReply   *metav1.AwaitResetReply
	asking, left time.Duration
	unanswered   layout.VolumeID // ResetAwaited does not respond for this volume
}

func (f *fakeMeta) answer() (*metav1.VolumeReservations, error) {
	switch {
	case f.lose > 0:
		f.lose--
		return nil, status.Error(codes.Unavailable, "lost")
	case f.deny:
		return nil, status.Error(codes.FailedPrecondition, "denied")
	}
	return f.reply, nil
}

func (f *fakeMeta) Reserve(_ context.Context, m *metav1.ReserveRequest, _ ...grpc.CallOption) (*metav1.ReserveReply, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.got = append(f.got, proto.CloneOf(m))
	if f.wrong != "" && m.GetNexus().GetInitiator() == f.wrong {
		return nil, status.Error(codes.InvalidArgument, "wrong")
	}
	r, err := f.answer()
	return &metav1.ReserveReply{Reservations: r}, err
}

func (f *fakeMeta) ShowReservations(
	_ context.Context, q *metav1.ShowReservationsRequest, _ ...grpc.CallOption,
) (*metav1.VolumeReservations, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.late && q.GetBeforeChange() {
		return f.reply, nil
	}
	return f.answer()
}

func newFakeMeta(access uint64) (*fakeMeta, *reserver) {
	f := &fakeMeta{reply: &metav1.VolumeReservations{Volume: uint64(testVolume), AccessGeneration: access, RightsGeneration: 1, Version: 1}}
	return f, newReserver(f, func() uint64 { return 7 }, zap.NewNop())
}

// newTestUnit makes a logical unit.
func newTestUnit(t *testing.T) *lu.Unit {
	t.Helper()
	u, err := lu.New(lu.Config{
		Identity: vpd.Identity{NAA: [16]byte{0x60}, Serial: "1", Vendor: vpd.DefaultVendor, Product: "P", Revision: "1"},
		Capacity: 1 << 20, BlockLength: 512, Limits: lu.DefaultLimits(),
	})
	must(t, err)
	return u
}

// runs runs r until the test ends.
func runs(t *testing.T, r *reserver) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { _ = r.run(ctx) })
	t.Cleanup(func() {
		cancel()
		wg.Wait()
	})
}

// sent returns the requests that the metaserver has received.
func (f *fakeMeta) sent() []*metav1.ReserveRequest {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.got)
}

func TestReserveIsRepeatedUnderOneName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, r := newFakeMeta(3)
		f.lose = 1
		unit := newTestUnit(t)
		r.unit = func(layout.VolumeID) *lu.Unit { return unit }
		n := reservation.Nexus{Initiator: "iqn.a", ISID: reservation.ISID{1}, Port: 2}
		q := &reservation.Request{Nexus: n, Action: reservation.RegisterAndMove, Destination: reservation.Nexus{Initiator: "iqn.b", AnyISID: true, Port: 3}}
		if _, now, err := r.change(t.Context(), testVolume, q); err != nil || now.Access != 3 || unit.Reservations() != now {
			t.Fatal(now, err)
		}
		if len(f.got) != 2 || !proto.Equal(f.got[0], f.got[1]) || len(f.got[0].GetRequest()) != 16 {
			t.Fatalf("sent %v", f.got)
		}
		m := f.got[0]
		if newNexus(m.GetNexus()) != n || newNexus(m.GetDestination()) != q.Destination || m.GetGateway() != 7 {
			t.Fatalf("sent %v", m)
		}
		f.deny = true
		if _, _, err := r.change(t.Context(), testVolume, q); !errors.Is(err, backend.ErrAccessRevoked) {
			t.Fatal(err)
		}
	})
}

// TestEndsGoFirst: the release of an SPC-2 reservation is sent before any other request for the volume.
func TestEndsGoFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, r := newFakeMeta(3)
		f.lose = 1
		r.releaseLegacy(testVolume, &reservation.Request{Action: reservation.NexusLost, Since: 5})
		r.reset(testVolume, &reservation.Request{Action: reservation.UnitReset, Since: 6}, func() {})
		runs(t, r)
		if _, _, err := r.change(t.Context(), testVolume, &reservation.Request{Action: reservation.LegacyReserve}); err != nil {
			t.Fatal(err)
		}
		got := f.sent()
		if len(got) != 4 || got[1].GetSince() != 5 || got[2].GetSince() != 6 || got[3].GetAction() != uint32(reservation.LegacyReserve) {
			t.Fatalf("sent %v", got)
		}
		if !proto.Equal(got[0], got[1]) || len(got[0].GetRequest()) != requestLen || bytes.Equal(got[1].GetRequest(), got[2].GetRequest()) {
			t.Fatalf("the names are wrong: %v", got)
		}
	})
}

// TestEndThatIsRefused: a release that the metaserver rejects permanently does not block later requests. One without a response
// does.
func TestEndThatIsRefused(t *testing.T) {
	f, r := newFakeMeta(3)
	f.wrong = "iqn.wrong"
	r.releaseLegacy(testVolume, &reservation.Request{Action: reservation.NexusLost, Nexus: reservation.Nexus{Initiator: "iqn.wrong", Port: 1}})
	r.releaseLegacy(testVolume, &reservation.Request{Action: reservation.NexusLost, Since: 8})
	runs(t, r)
	if _, _, err := r.change(t.Context(), testVolume, &reservation.Request{Action: reservation.LegacyReserve}); err != nil {
		t.Fatal(err)
	}
	if got := f.sent(); len(got) != 3 || got[1].GetSince() != 8 {
		t.Fatalf("sent %v", got)
	}
	f.mu.Lock()
	f.lose = 1 << 30
	f.mu.Unlock()
	r.releaseLegacy(testVolume, &reservation.Request{Action: reservation.NexusLost, Since: 9})
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := r.flush(ctx, testVolume); err == nil {
		t.Fatal("an end was given up because there is no metaserver")
	}
}

// reservedBackend returns a backend whose logical unit has no reservations and the given access generation.
func reservedBackend(t *testing.T, r *reserver, access layout.AccessGeneration) (*volumeBackend, *lu.Unit) {
	unit := newTestUnit(t)
	unit.SetReservations(unreserved(access))
	r.unit = func(layout.VolumeID) *lu.Unit { return unit }
	return &volumeBackend{owner: &backends{reserver: r}, backendKey: backendKey{testVolume, "iqn.a"}, refreshing: make(chan struct{}, 1)}, unit
}

// TestRefresh: reservations are read again unless newer ones are known, and the access generation never decreases.
func TestRefresh(t *testing.T) {
	f, r := newFakeMeta(3)
	m, unit := reservedBackend(t, r, 2)
	first := unit.Reservations()
	f.reply.Type = 7
	f.reply.Registrations = []*metav1.Registration{{Nexus: &metav1.Nexus{Initiator: "iqn.b", Isid: make([]byte, 6), Port: 1}, Key: 1}}
	must(t, m.Refresh(t.Context(), first))
	if now := unit.Reservations(); m.mu.access != 3 || now.Access != 3 || now.State.Type != 7 {
		t.Fatalf("%d, %+v", m.mu.access, now)
	}
	f.deny = true // no request is sent, because the unit has a state newer than first
	must(t, m.Refresh(t.Context(), first))
	m.adoptAccess(first)
	if m.mu.access != 3 {
		t.Fatal("an older generation was taken over")
	}
	if err := m.Refresh(t.Context(), unit.Reservations()); !errors.Is(err, backend.ErrAccessRevoked) || m.mu.access != 3 {
		t.Fatal("a refusal changed something, or was not told", err)
	}
	if _, err := m.Reservations(t.Context()); !errors.Is(err, backend.ErrAccessRevoked) {
		t.Fatal(err)
	}
}

// TestReadEndsBusy: without a metaserver, PERSISTENT RESERVE IN ends with BUSY before the host would abort it. The next one
// succeeds.
func TestReadEndsBusy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, r := newFakeMeta(3)
		m, _ := reservedBackend(t, r, 2)
		f.lose = 1 << 30
		began := time.Now()
		if _, err := m.Reservations(t.Context()); backend.StatusOf(err) != sam.StatusBusy || time.Since(began) != readTimeout {
			t.Fatal(err, time.Since(began))
		}
		f.lose = 3
		_, err := m.Reservations(t.Context())
		must(t, err)
	})
}

// TestChangeEndsBusy: without a metaserver, a change ends with BUSY before the host would abort it, and is never sent.
func TestChangeEndsBusy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, r := newFakeMeta(3)
		m, _ := reservedBackend(t, r, 2)
		f.lose = 1 << 30
		began := time.Now()
		q := &reservation.Request{Action: reservation.Register}
		if _, err := m.Reserve(t.Context(), q); backend.StatusOf(err) != sam.StatusBusy || time.Since(began) != readTimeout || len(f.got) > 0 {
			t.Fatal(err, time.Since(began), f.got)
		}
		f.lose = 3
		if _, err := m.Reserve(t.Context(), q); err != nil || len(f.got) != 1 {
			t.Fatal(err, f.got)
		}
	})
}

// TestMappingsComeFirst: an access generation that a mapping change raised is used only after the exports with that change have
// arrived. The reservations take effect immediately.
func TestMappingsComeFirst(t *testing.T) {
	for name, rights := range map[string]uint64{"told": 3, "not told": 0} {
		t.Run(name, func(t *testing.T) {
			f, r := newFakeMeta(4)
			f.reply.RightsGeneration = rights
			m, unit := reservedBackend(t, r, 2)
			done := make(chan error, 1)
			go func() { done <- m.Refresh(t.Context(), unit.Reservations()) }()
			select {
			case err := <-done:
				t.Fatal("the command is judged by an old mapping", err)
			case <-time.After(50 * time.Millisecond):
			}
			if now := unit.Reservations(); now.Access != 2 || now.State.Version != 1 {
				t.Errorf("version %d is known for access generation %d", now.State.Version, now.Access)
			}
			began := time.Now()
			exported := &backend.Reservations{Access: 4, State: unit.Reservations().State}
			unit.SetReservations(exported)
			r.setExported()
			if err := <-done; err != nil || time.Since(began) > refreshTimeout/2 || unit.Reservations() != exported {
				t.Error("the exports have come", err, time.Since(began))
			}
		})
	}
}

func TestReservationMessages(t *testing.T) {
	bad := &metav1.VolumeReservations{Volume: 1, Type: 1}
	if _, err := newReservations(bad); err == nil {
		t.Error("a reservation without a holder was taken")
	}
	m := &metav1.VolumeReservations{
		Volume: 1, Version: 4, Legacy: &metav1.Nexus{Initiator: "iqn.a", Isid: []byte{1, 2, 3, 4, 5, 6}, Port: 9}, LegacySince: 4,
		Events: []*metav1.ReservationEvent{
			{Version: 3, Attention: 3, Abort: true, Nexuses: []*metav1.Nexus{{Initiator: "iqn.b", Port: 1}}},
			{Version: 4, Attention: 5, Everybody: true, By: &metav1.Nexus{Initiator: "iqn.c", Port: 2}},
			{Version: 4, Attention: 99},
		},
	}
	m.Settings = uint32(reservation.WriteProtect)
	m.SavedSettings = uint32(reservation.DescriptorSense)
	now, err := newReservations(m)
	want := reservation.Modes{Now: reservation.WriteProtect, Saved: reservation.DescriptorSense}
	if err == nil && (now.State.Modes != want || now.State.Events[1].By.Initiator != "iqn.c") {
		t.Errorf("%+v", now.State)
	}
	if q := reserveRequest(&reservation.Request{Settings: want.Now, Save: true}); q.GetSettings() != m.GetSettings() || !q.GetSave() {
		t.Errorf("%v", q)
	}
	through := func(target string) []*metav1.Registration {
		n := &metav1.Nexus{Initiator: "iqn.a", Isid: make([]byte, 6), Port: 1, Target: target}
		return []*metav1.Registration{{Nexus: n, Key: 1}}
	}
	twin := &metav1.VolumeReservations{Volume: 1, Registrations: through("iqn.t2"), OtherRegistrations: through("iqn.t1")}
	if two, err := newReservations(twin); err != nil || len(two.State.Registrations) != 2 || two.State.Registrations[1].Target != "iqn.t2" {
		t.Errorf("registered through two targets: %+v, %v", two, err)
	}
	if err != nil || now.State.Legacy.Port != 9 || len(now.State.Events) != 2 || !now.State.Events[0].Nexuses[0].AnyISID {
		t.Errorf("%+v, %v", now, err)
	}
}

// TestRefreshIsShared: commands that wait for an unresponsive metaserver share a refresh, so their timeouts do not add up.
func TestRefreshIsShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, r := newFakeMeta(3)
		f.lose = 1 << 30
		m, unit := reservedBackend(t, r, 3)
		seen := unit.Reservations()
		began := time.Now()
		var wg sync.WaitGroup
		for range 32 {
			wg.Go(func() { must(t, m.Refresh(t.Context(), seen)) })
		}
		wg.Wait()
		if took := time.Since(began); took > 3*refreshTimeout {
			t.Errorf("32 commands waited %v", took)
		}
	})
}
