//go:build e2e

package hosts

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator/peer"
)

// TestHandoverState brings sessions into states that a handover has to carry. All go through the same two handovers, and each then
// checks its own state.
func TestHandoverState(t *testing.T) {
	in := e2e.NewInstallation(t, "")
	cl := e2e.StartCluster(t, cluster.Options{Env: in.Env()})
	cases := []struct {
		name    string
		prepare func(*testing.T, e2e.Unit) (check func())
	}{
		{"persistent-reservation", keepsPersistentReservation},
		{"reserve-6", keepsReserve6},
		{"unit-attentions", keepsUnitAttentions},
		{"digests-and-chap", keepsDigestsAndCHAP},
		{"four-connections", keepsConnections},
		{"unfinished-writes", keepsUnfinishedWrites},
	}
	var checks []func()
	for _, c := range cases {
		checks = append(checks, c.prepare(t, e2e.NamedUnit(t, cl, c.name)))
	}
	sockets := connections(t, cl.Portals[0])
	in.FirstGateway(cl).Twice(t)
	if now := connections(t, cl.Portals[0]); !slices.Equal(now, sockets) {
		t.Errorf("the connections were %q, and are %q", sockets, now)
	}
	for i, check := range checks {
		t.Log(cases[i].name)
		check()
	}
}

func keepsPersistentReservation(t *testing.T, u e2e.Unit) func() {
	const keyA, keyB = 0xA, 0xB
	ctx := t.Context()
	block := make([]byte, 4096)
	holder := u.Login(t, "holder")
	other := u.Login(t, "other")
	stranger := u.Login(t, "stranger")
	e2e.Must(t, e2e.ReserveOut(ctx, holder, e2e.PRRegister, 0, 0, keyA))
	e2e.Must(t, e2e.ReserveOut(ctx, other, e2e.PRRegister, 0, 0, keyB))
	e2e.Must(t, e2e.ReserveOut(ctx, holder, e2e.PRReserve, e2e.PRRegistrantsOnly, keyA, 0))
	e2e.Must(t, holder.Write(ctx, 0, 512, block))
	return func() {
		if err := stranger.Write(ctx, 0, 512, block); !e2e.Conflicted(err) {
			t.Errorf("a host that is not registered writes: %v", err)
		}
		e2e.Must(t, holder.Write(ctx, 0, 512, block))
		e2e.Must(t, other.Write(ctx, 0, 512, block))
		e2e.Must(t, e2e.ReserveOut(ctx, other, e2e.PRPreemptAndAbort, e2e.PRRegistrantsOnly, keyB, keyA))
		if err := e2e.Retry(func() error { return holder.Write(ctx, 0, 512, block) }); !e2e.Conflicted(err) {
			t.Errorf("the preempted host writes: %v", err)
		}
	}
}

func keepsReserve6(t *testing.T, u e2e.Unit) func() {
	ctx := t.Context()
	block := make([]byte, 4096)
	holder, other := u.Login(t, "holder"), u.Login(t, "other")
	_, err := e2e.Command(t, holder, 0, nil, 0x16)
	e2e.Must(t, err)
	return func() {
		// The gateway has applied exports since the handovers, which is when it releases the reservations of lost sessions.
		e2e.Admin(t, u.Cluster, "target", "allow", u.Target, "--no-chap", "--initiator", "iqn.2026-11.dev.ashlar.test:late")
		if err := other.Write(ctx, 0, 512, block); !e2e.Conflicted(err) {
			t.Errorf("another host writes despite RESERVE(6): %v", err)
		}
		e2e.Must(t, holder.Write(ctx, 0, 512, block))
		holder.Close()
		e2e.Eventually(t, "RESERVE(6) ends with its session", func() bool { return other.Write(ctx, 0, 512, block) == nil })
	}
}

// keepsUnitAttentions: one session fetches its unit attentions before the handovers, and one afterwards. Both must get the same, once.
func keepsUnitAttentions(t *testing.T, u e2e.Unit) func() {
	early, late := u.Login(t, "early"), u.Login(t, "late")
	e2e.Must(t, u.Login(t, "resets").ResetLUN(t.Context()))
	e2e.Admin(t, u.Cluster, "volume", "resize", u.Volume, "--size", "128MiB")
	e2e.Admin(t, u.Cluster, "volume", "create", u.Volume+"-2", "--size", "64MiB")
	e2e.Admin(t, u.Cluster, "target", "map", u.Target, "--lun", "1", "--volume", u.Volume+"-2")
	fetch := func(s *initiator.Session) (all []string) {
		for range 16 {
			_, err := e2e.Command(t, s, 0, nil, 0x00)
			if err == nil {
				break
			}
			all = append(all, err.Error())
		}
		return all
	}
	want := fetch(early)
	return func() {
		if got := fetch(late); len(want) != 3 || !slices.Equal(got, want) {
			t.Errorf("the unit attentions are %q, and were %q without a handover", got, want)
		}
		if got := fetch(early); len(got) > 0 {
			t.Errorf("unit attentions after the handovers: %q", got)
		}
	}
}

func keepsDigestsAndCHAP(t *testing.T, u e2e.Unit) func() {
	chap := chapUnit(t, u)
	login := wire.Login{
		Initiator: chap.Initiator, Target: chap.Name, User: chap.User, Secret: chap.Secret, MutualSecret: chap.Mutual,
		Keys: peer.Keys("HeaderDigest=CRC32C", "DataDigest=CRC32C", "MaxRecvDataSegmentLength=8192", "MaxBurstLength=65536"),
	}
	p, idle := u.Dial(t), u.Dial(t)
	e2e.Must(t, errors.Join(p.Login(login), idle.Login(login)))
	p.MustReady()
	p.Store(0, 512, peer.Pattern(1<<20, 1))
	return func() {
		if !p.HeaderDigest || !p.DataDigest {
			t.Fatal("the session has no digests")
		}
		p.Holds(0, 512, peer.Pattern(1<<20, 1))
		p.Store(0, 512, peer.Pattern(1<<20, 2))
		if r := p.Good(peer.RW16(peer.Read16, 0, 64), 64*512, nil); len(r.Response.Data) > 8192 {
			t.Errorf("a PDU with %d bytes exceeds the negotiated length", len(r.Response.Data))
		}
		p.CorruptDataDigest = true
		_, err := p.Start(peer.RW16(peer.Write16, 0, 8), 0, peer.Pattern(4096, 3))
		e2e.Must(t, err)
		p.NotGood()

		wrong := login
		wrong.Secret = "not-the-secret"
		if _, refused := errors.AsType[*wire.LoginError](u.Dial(t).Login(wrong)); !refused {
			t.Error("a login with a wrong secret is not refused")
		}
		q := u.Dial(t)
		e2e.Must(t, q.Login(login))
		q.MustReady()
		q.Holds(0, 512, peer.Pattern(1<<20, 2))
		idle.MustReady()
		e2e.Admin(t, u.Cluster, "target", "deny", "--yes", chap.Name, "--initiator", "*")
		idle.Closed()
	}
}

// keepsConnections: a session has four connections, and a command on the last one waits for an earlier CmdSN.
func keepsConnections(t *testing.T, u e2e.Unit) func() {
	first := u.Wire(t, "MaxConnections=4")
	all := []*peer.Peer{first}
	join := func(cid uint16) (*peer.Peer, error) {
		p := u.Dial(t)
		p.CmdSN, p.MaxCmdSN = first.CmdSN, first.MaxCmdSN
		return p, p.Login(wire.Login{
			Initiator: first.G.Initiator, Target: u.Target, ISID: first.ISID, TSIH: first.TSIH, CID: cid,
			Keys: []string{"HeaderDigest=CRC32C", "DataDigest=None", "MaxRecvDataSegmentLength=262144"},
		})
	}
	for cid := range uint16(3) {
		p, err := join(cid + 1)
		e2e.Must(t, err)
		all = append(all, p)
	}
	// each runs f on every connection. They share the session's CmdSN.
	each := func(f func(i int, p *peer.Peer)) {
		for i, p := range all {
			p.CmdSN = first.CmdSN
			f(i, p)
			first.CmdSN = p.CmdSN
		}
	}
	each(func(i int, p *peer.Peer) { p.Store(uint64(i)<<11, 512, peer.Pattern(1<<20, byte(i))) })
	last := all[3]
	waiting := last.Nth(1)
	waiting.Put32(16, 1<<20)
	e2e.Must(t, last.Send(waiting))
	return func() {
		last.Quiet()
		first.MustReady()
		if r := last.Want(wire.OpResponse); r.ITT() != waiting.ITT() || r.BHS[3] != wire.Good {
			t.Errorf("the waiting command: tag %#x, status %d", r.ITT(), r.BHS[3])
		}
		first.CmdSN++
		each(func(i int, p *peer.Peer) {
			p.Holds(uint64(i)<<11, 512, peer.Pattern(1<<20, byte(i)))
			statSN := p.ExpStatSN
			if r := p.Good(peer.RW16(peer.Write16, 0, 8), 0, peer.Pattern(4096, 0)); r.Response.StatSN() != statSN {
				t.Errorf("connection %d: StatSN %d, want %d", i, r.Response.StatSN(), statSN)
			}
		})
		fifth, err := join(4)
		fifth.Refused(2, err)
	}
}

// keepsUnfinishedWrites: one write has not sent the data of its R2T, and another one has stopped in the middle of its PDU.
func keepsUnfinishedWrites(t *testing.T, u e2e.Unit) func() {
	solicited, cut := u.Wire(t, "ImmediateData=No", "InitialR2T=Yes"), u.Wire(t)
	r2t, _, data := solicited.Waiting()
	const lba = 1000
	write := wire.Command(wire.Final|wire.Write, cut.NextITT(), cut.LUN, 4096, peer.RW16(peer.Write16, lba, 8), nil)
	cut.Stamp(&write)
	write.SetDataLen(4096)
	raw := append(write.BHS[:], peer.Pattern(4096, 9)...)
	e2e.Must(t, cut.SendBytes(raw[:1000]))
	return func() {
		e2e.Must(t, solicited.AnswerR2T(&r2t, data))
		r, err := solicited.Finish(r2t.ITT(), data)
		e2e.Must(t, errors.Join(err, r.Err()))
		solicited.Holds(0, 512, data)
		e2e.Must(t, cut.SendBytes(raw[1000:]))
		r, err = cut.Finish(write.ITT(), nil)
		e2e.Must(t, errors.Join(err, r.Err()))
		cut.Holds(lba, 512, peer.Pattern(4096, 9))
	}
}

// TestHandoverLimit: a host keeps more than a second of writes queued for a volume at its IOPS limit. The handovers drop no session,
// lose no write, and do not let the host exceed the limit.
func TestHandoverLimit(t *testing.T) {
	const limit, depth = 100, 256
	in := e2e.NewInstallation(t, "")
	cl := e2e.StartCluster(t, cluster.Options{Env: in.Env()})
	u := e2e.CreateUnit(t, cl, "64MiB")
	e2e.Admin(t, cl, "target", "map", u.Target, "--lun", "1", "--volume", "demo") // with a second LUN, the window does not shrink
	e2e.Admin(t, cl, "volume", "limit", u.Volume, "--iops", fmt.Sprint(limit))
	s := u.Login(t, "deep")
	r := &e2e.Readers{T: t}
	var quit atomic.Bool
	var wg sync.WaitGroup
	stop := func() { quit.Store(true); wg.Wait() }
	defer stop()
	want := make([]byte, depth*4096)
	for i := range depth {
		wg.Go(func() {
			for block := want[i*4096:][:4096]; !quit.Load(); {
				binary.BigEndian.PutUint64(block, uint64(r.Done.Load())+1)
				if err := s.Write(t.Context(), uint64(i*8), 512, block); err != nil {
					t.Errorf("write %d: %v", i, err)
					return
				}
				r.Done.Add(1)
			}
		})
	}
	e2e.Eventually(t, "the burst is used up", func() bool { return r.Done.Load() > 2*limit })
	g := in.FirstGateway(cl)
	rate := r.Bounded("ten handovers", limit, func() {
		for range 10 {
			goal := r.Done.Load() + limit/2
			e2e.Eventually(t, "further writes", func() bool { return r.Done.Load() > goal || t.Failed() })
			_, err := in.Upgrade(t.Context(), g.Gateway)
			e2e.Must(t, err)
		}
	})
	stop()
	got := make([]byte, len(want))
	e2e.Must(t, s.Read(t.Context(), 0, 512, got))
	if !bytes.Equal(got, want) {
		t.Errorf("a write was lost, at %.0f writes per second", rate)
	}
}

// TestHandoverChanges takes snapshots, resizes a volume, and maps and unmaps a LUN while the gateway hands over again and again. Each
// change is in effect when its command returns.
func TestHandoverChanges(t *testing.T) {
	in := e2e.NewInstallation(t, "")
	cl := e2e.StartCluster(t, cluster.Options{Env: in.Env()})
	r := e2e.StartLoad(t, cl, e2e.MixedLoad)
	e2e.Admin(t, cl, "volume", "create", "v", "--size", "4MiB")
	e2e.Admin(t, cl, "volume", "create", "second", "--size", "4MiB")
	v := e2e.Bind(t, cl, "v", make([]byte, 4*e2e.MiB))
	mapSecond := "target map " + v.Target + " --lun 1 --volume second"
	v.Run(mapSecond)
	second, _, err := e2e.Login(t, v.Portal, v.Target, e2e.HostName+"-2", 1)
	e2e.Must(t, err)
	defer second.Close()
	writeSecond := func() error {
		return e2e.Retry(func() error { return second.Write(t.Context(), 0, 512, make([]byte, 4096)) })
	}
	stop := in.FirstGateway(cl).Repeat(t)
	snapshots := map[string][]byte{}
	for began := time.Now(); len(snapshots) < 10 || time.Since(began) < e2e.Seconds(t, 10); {
		name := fmt.Sprint("s", len(snapshots))
		v.Write(len(v.Want)-e2e.MiB, e2e.MiB)
		v.Unmap(len(v.Want)-e2e.MiB/2, 64<<10)
		v.Run("volume snapshot create VOL,demo --name " + name)
		snapshots[name] = slices.Clone(v.Want)

		v.Want = append(v.Want, make([]byte, e2e.MiB)...)
		v.Run(fmt.Sprint("volume resize VOL --size ", len(v.Want)))
		for told := false; !told; {
			_, err := e2e.Command(t, v.Session, 0, nil, 0x00)
			told = refusedWith(err, 0x06, 0x2A, 0x09)
			if !initiator.Retryable(err) {
				t.Fatalf("%s: no unit attention for the new size: %v", name, err)
			}
		}

		e2e.Must(t, writeSecond())
		v.Run("target unmap --yes " + v.Target + " --lun 1")
		if err := writeSecond(); !refusedWith(err, 0x05, 0x25, 0x00) {
			t.Fatalf("%s: a write to an unmapped LUN: %v", name, err)
		}
		v.Run(mapSecond)
	}
	t.Logf("%d rounds of changes during %d handovers", len(snapshots), stop())
	v.Verify("after the handovers")
	for name, want := range snapshots {
		v.CheckExport(name, want)
	}
	r.Unnoticed()
}
