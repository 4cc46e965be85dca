package metarpc

import (
	"cmp"
	"context"
	"encoding/hex"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// requestLen is the length of a reservation request's name, in bytes.
const requestLen = 16

// knownWait bounds the wait for the other gateways from the start of a mode page change.
const knownWait = time.Second

// Reserve implements metav1.NodeServer.
func (n *nodeServer) Reserve(ctx context.Context, m *metav1.ReserveRequest) (*metav1.ReserveReply, error) {
	t := termOf(ctx)
	if t.Topology.Gateways.Name(m.GetGateway()) == "" {
		return nil, apierr.New(apierr.NotFound, "gateway %d is not registered: register first", m.GetGateway())
	}
	r, err := reserveRequest(m)
	if err != nil {
		return nil, err
	}
	id := layout.VolumeID(m.GetVolume())
	name := hex.EncodeToString(m.GetRequest())
	if r.Action == reservation.Withdraw {
		now, err := t.Catalog.Reservations.Withdraw(ctx, id, r.Nexus, name)
		if err != nil {
			return nil, err
		}
		return &metav1.ReserveReply{Reservations: reservations(now)}, nil
	}
	for _, g := range t.Topology.ViewOf().Gateways {
		r.Ports = append(r.Ports, g.RelativePort)
	}
	until := time.Now().Add(knownWait)
	now, status, err := t.Catalog.Reservations.Reserve(ctx, id, r, name)
	if err != nil {
		return nil, err
	}
	if now.Reset != 0 {
		t.resets.made(resetKey{now.Volume, now.Reset}, time.Now())
	}
	switch {
	case status != reservation.Good: // nothing has changed
	case r.Action == reservation.ModeSelect:
		// Each gateway uses its own exports to respond to MODE SENSE, so the others have to learn of the change first.
		known := func() []topology.Serving { return others(t.Topology, m.GetGateway()) }
		if _, err := t.Exports.awaitGateways(ctx, known, until); err != nil {
			return nil, err
		}
	}
	return &metav1.ReserveReply{Status: uint32(status), Reservations: reservations(now)}, nil
}

// ShowReservations implements metav1.NodeServer.
func (*nodeServer) ShowReservations(ctx context.Context, m *metav1.ShowReservationsRequest) (*metav1.VolumeReservations, error) {
	t := termOf(ctx)
	if m.GetBeforeChange() {
		if err := t.Ping(ctx); err != nil {
			return nil, err
		}
	}
	cat := t.Catalog
	id := layout.VolumeID(m.GetVolume())
	now, err := cat.Reservations.Show(id, m.GetInitiator(), m.GetBinding())
	if err == nil && m.GetInForce() {
		err = cat.Reservations.Await(ctx, id)
	}
	if err != nil {
		return nil, err
	}
	return reservations(now), nil
}

// AwaitReset implements metav1.NodeServer.
func (n *nodeServer) AwaitReset(ctx context.Context, m *metav1.AwaitResetRequest) (*metav1.AwaitResetReply, error) {
	t := termOf(ctx)
	key := resetKey{layout.VolumeID(m.GetVolume()), m.GetVersion()}
	until := t.resets.await(key, time.Now())
	defer t.resets.forget(key)
	var raising errgroup.Group
	raised := false
	raising.Go(func() (err error) {
		bounded, cancel := context.WithDeadline(ctx, until)
		defer cancel()
		raised, err = t.Catalog.Access.AwaitRaised(bounded, key.volume)
		return err
	})
	pending, err := t.Exports.awaitGateways(ctx, func() []topology.Serving {
		return t.resets.others(key, m.GetGateway(), t.Topology)
	}, until)
	err = cmp.Or(err, raising.Wait())
	return &metav1.AwaitResetReply{PendingGateways: pending, Raised: raised}, err
}

// ResetAwaited implements metav1.NodeServer.
func (n *nodeServer) ResetAwaited(ctx context.Context, m *metav1.ResetAwaitedRequest) (*metav1.ResetAwaitedReply, error) {
	t := termOf(ctx)
	if t.Topology.Gateways.Name(m.GetGateway()) == "" {
		return nil, apierr.New(apierr.NotFound, "gateway %d is not registered: register first", m.GetGateway())
	}
	left := t.resets.left(ctx, resetKey{layout.VolumeID(m.GetVolume()), m.GetVersion()}, m.GetGateway())
	return &metav1.ResetAwaitedReply{LeftMs: uint32(left.Milliseconds())}, nil
}

// reserveRequest decodes a reservation request, without the target ports.
func reserveRequest(m *metav1.ReserveRequest) (*reservation.Request, error) {
	if len(m.GetRequest()) != requestLen {
		return nil, apierr.New(apierr.Invalid, "the name of a reservation request must have %d bytes, not %d", requestLen, len(m.GetRequest()))
	}
	if m.GetAction() > 0xFF || m.GetScope() > 0xFF || m.GetType() > 0xFF || m.GetSettings() > 0xFF {
		return nil, apierr.New(apierr.Invalid, "the action, scope, type and settings of a reservation request must each fit in a byte")
	}
	r := &reservation.Request{
		Action: reservation.Action(m.GetAction()), Scope: byte(m.GetScope()), Type: reservation.Type(m.GetType()),
		Key: reservation.Key(m.GetKey()), ServiceKey: reservation.Key(m.GetServiceKey()), APTPL: m.GetAptpl(),
		AllPorts: m.GetAllPorts(), SpecIPT: m.GetSpecIPt(), Unregister: m.GetUnregister(), Since: m.GetSince(),
		Settings: reservation.Settings(m.GetSettings()), Save: m.GetSave(), Binding: m.GetBinding(),
	}
	var err error
	if r.Nexus, err = nexus(m.GetNexus()); err != nil {
		return nil, err
	}
	for _, i := range m.GetInitiators() {
		x, err := nexus(i)
		if err != nil {
			return nil, err
		}
		r.Initiators = append(r.Initiators, x)
	}
	if m.GetDestination() != nil {
		if r.Destination, err = nexus(m.GetDestination()); err != nil {
			return nil, err
		}
	}
	return r, nil
}

// nexus decodes an I_T nexus.
func nexus(m *metav1.Nexus) (reservation.Nexus, error) {
	x := reservation.Nexus{Initiator: strings.ToLower(m.GetInitiator()), Port: uint16(m.GetPort()), AnyISID: len(m.GetIsid()) == 0}
	if _, err := names.Initiator(x.Initiator); err != nil {
		return x, err
	}
	if m.GetTarget() != "" {
		var err error
		if x.Target, err = names.Target(m.GetTarget()); err != nil {
			return x, err
		}
	}
	if m.GetPort() == 0 || m.GetPort() > 0xFFFF {
		return x, apierr.New(apierr.Invalid, "%d is not a relative target port identifier", m.GetPort())
	}
	if !x.AnyISID && copy(x.ISID[:], m.GetIsid()) != len(m.GetIsid()) || !x.AnyISID && len(m.GetIsid()) != len(x.ISID) {
		return x, apierr.New(apierr.Invalid, "an ISID must have %d bytes, not %d", len(x.ISID), len(m.GetIsid()))
	}
	return x, nil
}

// reservations converts a volume's reservations to their API message.
func reservations(r catalog.ReservationState) *metav1.VolumeReservations {
	s := r.State
	out := &metav1.VolumeReservations{
		Volume: uint64(r.Volume), AccessGeneration: uint64(r.Access), Version: s.Version, Generation: s.Generation,
		RightsGeneration: uint64(r.Rights), Type: uint32(s.Type), Aptpl: s.APTPL, IgnoreIsid: s.IgnoreISID,
		Settings: uint32(s.Modes.Now), SavedSettings: uint32(s.Modes.Saved), Sanitize: clusterview.Sanitize(s.Sanitize),
	}
	out.Registrations = registrationMessages(s.Registrations)
	if s.Holder.Initiator != "" {
		out.Holder = nexusMessage(s.Holder)
	}
	if s.Legacy != nil {
		out.Legacy, out.LegacySince = nexusMessage(s.Legacy.Nexus), s.Legacy.Since
	}
	for _, e := range s.Events {
		m := &metav1.ReservationEvent{
			Version: e.Version, Attention: uint32(e.Attention), Abort: e.Abort, Everybody: e.Everybody, ExceptPort: uint32(e.Except),
		}
		if e.By.Initiator != "" {
			m.By = nexusMessage(e.By)
		}
		for _, x := range e.Nexuses {
			m.Nexuses = append(m.Nexuses, nexusMessage(x))
		}
		out.Events = append(out.Events, m)
	}
	return out
}

func registrationMessages(list []reservation.Registration) []*metav1.Registration {
	var out []*metav1.Registration
	for _, g := range list {
		out = append(out, &metav1.Registration{Nexus: nexusMessage(g.Nexus), Key: uint64(g.Key)})
	}
	return out
}

func nexusMessage(x reservation.Nexus) *metav1.Nexus {
	m := &metav1.Nexus{Initiator: x.Initiator, Target: x.Target, Port: uint32(x.Port)}
	if !x.AnyISID {
		m.Isid = x.ISID[:]
	}
	return m
}
