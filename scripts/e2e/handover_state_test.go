//go:build e2e

package e2e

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

	"github.com/ashlar-storage/ashlar/cmd/ashlar/initiator/wire"
	"github.com/ashlar-storage/ashlar/scripts/e2e/cluster"
	"github.com/ashlar-storage/ashlar/scripts/e2e/initiator"
	"github.com/ashlar-storage/ashlar/scripts/e2e/initiator/peer"
)

// TestHandoverState brings sessions into states that a handover has to carry. All go through the same two handovers, and each then
// checks its own state.
func TestHandoverState(t *testing.T) {
	in := newInstallation(t, "")
	cl := startCluster(t, cluster.Options{Env: in.env()})
	cases := []struct {
		name    string
		prepare func(*testing.T, unit) (check func())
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
		checks = append(checks, c.prepare(t, namedUnit(t, cl, c.name)))
	}
	sockets := connections(t, cl.Portals[0])
	in.firstGateway(cl).twice(t)
	if now := connections(t, cl.Portals[0]); !slices.Equal(now, sockets) {
		t.Errorf("the connections were %q, and are %q", sockets, now)
	}
	for i, check := range checks {
		t.Log(cases[i].name)
		check()
	}
}

// namedUnit creates a volume of 64 MiB with a target of its own, for all initiators.
func namedUnit(t *testing.T, cl *cluster.Cluster, name string) unit {
	t.Helper()
	u := unit{portal: cl.Portals[0], target: "iqn.2026-11.dev.ashlar.test:" + name, volume: name, cl: cl}
	admin(t, cl, "volume", "create", name, "--size", "64MiB")
	admin(t, cl, "target", "create", u.target)
	admin(t, cl, "target", "map", u.target, "--lun", "0", "--volume", name)
	admin(t, cl, "target", "allow", u.target, "--initiator", "*")
	return u
}

// session logs in with the initiator that replies to pings by itself.
func (u unit) session(t *testing.T, name string) *initiator.Session {
	t.Helper()
	s, _, err := at(t, u.portal, u.target, "iqn.2026-11.dev.ashlar.test:"+name, u.lun)
	must(t, err)
	t.Cleanup(s.Close)
	return s
}

// dial connects the wire initiator.
func (u unit) dial(t *testing.T) *peer.Peer {
	t.Helper()
	p := (&peer.Target{Portal: u.portal, Name: u.target, Initiator: "iqn.2026-11.dev.ashlar.test:wire"}).Dial(t)
	p.Timeout = toolMax
	return p
}

// wire logs in with the wire initiator.
func (u unit) wire(t *testing.T, keys ...string) *peer.Peer {
	t.Helper()
	p := u.dial(t)
	p.Enter(keys...)
	p.MustReady()
	return p
}

func keepsPersistentReservation(t *testing.T, u unit) func() {
	const keyA, keyB = 0xA, 0xB
	ctx := t.Context()
	block := make([]byte, 4096)
	holder := u.session(t, "holder")
	other := u.session(t, "other")
	stranger := u.session(t, "stranger")
	must(t, reserveOut(ctx, holder, prRegister, 0, 0, keyA))
	must(t, reserveOut(ctx, other, prRegister, 0, 0, keyB))
	must(t, reserveOut(ctx, holder, prReserve, prRegistrantsOnly, keyA, 0))
	must(t, holder.Write(ctx, 0, 512, block))
	return func() {
		if err := stranger.Write(ctx, 0, 512, block); !conflicted(err) {
			t.Errorf("a host that is not registered writes: %v", err)
		}
		must(t, holder.Write(ctx, 0, 512, block))
		must(t, other.Write(ctx, 0, 512, block))
		must(t, reserveOut(ctx, other, prPreemptAndAbort, prRegistrantsOnly, keyB, keyA))
		if err := again(func() error { return holder.Write(ctx, 0, 512, block) }); !conflicted(err) {
			t.Errorf("the preempted host writes: %v", err)
		}
	}
}

func keepsReserve6(t *testing.T, u unit) func() {
	ctx := t.Context()
	block := make([]byte, 4096)
	holder, other := u.session(t, "holder"), u.session(t, "other")
	_, err := command(t, holder, 0, nil, 0x16)
	must(t, err)
	return func() {
		// The gateway has applied exports since the handovers, which is when it releases the reservations of lost sessions.
		admin(t, u.cl, "target", "allow", u.target, "--initiator", "iqn.2026-11.dev.ashlar.test:late")
		if err := other.Write(ctx, 0, 512, block); !conflicted(err) {
			t.Errorf("another host writes despite RESERVE(6): %v", err)
		}
		must(t, holder.Write(ctx, 0, 512, block))
		holder.Close()
		eventually(t, "RESERVE(6) ends with its session", func() bool { return other.Write(ctx, 0, 512, block) == nil })
	}
}

// keepsUnitAttentions: one session fetches its unit attentions before the handovers, and one afterwards. Both must get the same, once.
func keepsUnitAttentions(t *testing.T, u unit) func() {
	early, late := u.session(t, "early"), u.session(t, "late")
	must(t, u.session(t, "resets").ResetLUN(t.Context()))
	admin(t, u.cl, "volume", "resize", u.volume, "--size", "128MiB")
	admin(t, u.cl, "volume", "create", u.volume+"-2", "--size", "64MiB")
	admin(t, u.cl, "target", "map", u.target, "--lun", "1", "--volume", u.volume+"-2")
	fetch := func(s *initiator.Session) (all []string) {
		for range 16 {
			_, err := command(t, s, 0, nil, 0x00)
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

func keepsDigestsAndCHAP(t *testing.T, u unit) func() {
	chap := chapUnit(t, u)
	login := wire.Login{
		Initiator: chap.Initiator, Target: chap.Name, User: chap.User, Secret: chap.Secret, MutualSecret: chap.Mutual,
		Keys: peer.Keys("HeaderDigest=CRC32C", "DataDigest=CRC32C", "MaxRecvDataSegmentLength=8192", "MaxBurstLength=65536"),
	}
	p, idle := u.dial(t), u.dial(t)
	must(t, errors.Join(p.Login(login), idle.Login(login)))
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
		must(t, err)
		p.NotGood()

		wrong := login
		wrong.Secret = "not-the-secret"
		if _, refused := errors.AsType[*wire.LoginError](u.dial(t).Login(wrong)); !refused {
			t.Error("a login with a wrong secret is not refused")
		}
		q := u.dial(t)
		must(t, q.Login(login))
		q.MustReady()
		q.Holds(0, 512, peer.Pattern(1<<20, 2))
		idle.MustReady()
		admin(t, u.cl, "target", "deny", chap.Name, "--initiator", "*")
		idle.Closed()
	}
}

// keepsConnections: a session has four connections, and a command on the last one waits for an earlier CmdSN.
func keepsConnections(t *testing.T, u unit) func() {
	first := u.wire(t, "MaxConnections=4")
	all := []*peer.Peer{first}
	join := func(cid uint16) (*peer.Peer, error) {
		p := u.dial(t)
		p.CmdSN, p.MaxCmdSN = first.CmdSN, first.MaxCmdSN
		return p, p.Login(wire.Login{
			Initiator: first.G.Initiator, Target: u.target, ISID: first.ISID, TSIH: first.TSIH, CID: cid,
			Keys: []string{"HeaderDigest=CRC32C", "DataDigest=None", "MaxRecvDataSegmentLength=262144"},
		})
	}
	for cid := range uint16(3) {
		p, err := join(cid + 1)
		must(t, err)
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
	must(t, last.Send(waiting))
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
func keepsUnfinishedWrites(t *testing.T, u unit) func() {
	solicited, cut := u.wire(t, "ImmediateData=No", "InitialR2T=Yes"), u.wire(t)
	r2t, _, data := solicited.Waiting()
	const lba = 1000
	write := wire.Command(wire.Final|wire.Write, cut.NextITT(), cut.LUN, 4096, peer.RW16(peer.Write16, lba, 8), nil)
	cut.Stamp(&write)
	write.SetDataLen(4096)
	raw := append(write.BHS[:], peer.Pattern(4096, 9)...)
	must(t, cut.SendBytes(raw[:1000]))
	return func() {
		must(t, solicited.AnswerR2T(&r2t, data))
		r, err := solicited.Finish(r2t.ITT(), data)
		must(t, errors.Join(err, r.Err()))
		solicited.Holds(0, 512, data)
		must(t, cut.SendBytes(raw[1000:]))
		r, err = cut.Finish(write.ITT(), nil)
		must(t, errors.Join(err, r.Err()))
		cut.Holds(lba, 512, peer.Pattern(4096, 9))
	}
}

// TestHandoverLimit: a host keeps more than a second of writes queued for a volume at its IOPS limit. The handovers drop no session,
// lose no write, and do not let the host exceed the limit.
func TestHandoverLimit(t *testing.T) {
	long(t)
	const limit, depth = 100, 256
	in := newInstallation(t, "")
	cl := startCluster(t, cluster.Options{Env: in.env()})
	u := createUnit(t, cl, "64MiB")
	admin(t, cl, "target", "map", u.target, "--lun", "1", "--volume", "demo") // with a second LUN, the window does not shrink
	admin(t, cl, "volume", "limit", u.volume, "--iops", fmt.Sprint(limit))
	s := u.session(t, "deep")
	r := &readers{t: t}
	var quit atomic.Bool
	var wg sync.WaitGroup
	stop := func() { quit.Store(true); wg.Wait() }
	defer stop()
	want := make([]byte, depth*4096)
	for i := range depth {
		wg.Go(func() {
			for block := want[i*4096:][:4096]; !quit.Load(); {
				binary.BigEndian.PutUint64(block, uint64(r.done.Load())+1)
				if err := s.Write(t.Context(), uint64(i*8), 512, block); err != nil {
					t.Errorf("write %d: %v", i, err)
					return
				}
				r.done.Add(1)
			}
		})
	}
	eventually(t, "the burst is used up", func() bool { return r.done.Load() > 2*limit })
	g := in.firstGateway(cl)
	rate := r.bounded("ten handovers", limit, func() {
		for range 10 {
			goal := r.done.Load() + limit/2
			eventually(t, "further writes", func() bool { return r.done.Load() > goal || t.Failed() })
			_, err := in.handOver(t.Context(), g.Gateway)
			must(t, err)
		}
	})
	stop()
	got := make([]byte, len(want))
	must(t, s.Read(t.Context(), 0, 512, got))
	if !bytes.Equal(got, want) {
		t.Errorf("a write was lost, at %.0f writes per second", rate)
	}
}

// TestHandoverChanges takes snapshots, resizes a volume, and maps and unmaps a LUN while the gateway hands over again and again. Each
// change is in effect when its command returns.
func TestHandoverChanges(t *testing.T) {
	long(t)
	in := newInstallation(t, "")
	cl := startCluster(t, cluster.Options{Env: in.env()})
	r := startLoad(t, cl, mixed)
	admin(t, cl, "volume", "create", "v", "--size", "4MiB")
	admin(t, cl, "volume", "create", "second", "--size", "4MiB")
	v := bound(t, cl, "v", make([]byte, 4*mib))
	mapSecond := "target map " + v.target + " --lun 1 --volume second"
	v.run(mapSecond)
	second, _, err := at(t, v.portal, v.target, cloneHost+"-2", 1)
	must(t, err)
	defer second.Close()
	writeSecond := func() error {
		return again(func() error { return second.Write(t.Context(), 0, 512, make([]byte, 4096)) })
	}
	stop := in.firstGateway(cl).repeat(t)
	snapshots := map[string][]byte{}
	for began := time.Now(); len(snapshots) < 10 || time.Since(began) < seconds(t, 10); {
		name := fmt.Sprint("s", len(snapshots))
		v.write(len(v.want)-mib, mib)
		v.unmap(len(v.want)-mib/2, 64<<10)
		v.run("volume snapshot create VOL,demo --name " + name)
		snapshots[name] = slices.Clone(v.want)

		v.want = append(v.want, make([]byte, mib)...)
		v.run(fmt.Sprint("volume resize VOL --size ", len(v.want)))
		for told := false; !told; {
			_, err := command(t, v.s, 0, nil, 0x00)
			told = refusedWith(err, 0x06, 0x2A, 0x09)
			if !initiator.Retryable(err) {
				t.Fatalf("%s: no unit attention for the new size: %v", name, err)
			}
		}

		must(t, writeSecond())
		v.run("target unmap " + v.target + " --lun 1")
		if err := writeSecond(); !refusedWith(err, 0x05, 0x25, 0x00) {
			t.Fatalf("%s: a write to an unmapped LUN: %v", name, err)
		}
		v.run(mapSecond)
	}
	t.Logf("%d rounds of changes during %d handovers", len(snapshots), stop())
	v.whole("after the handovers")
	for name, want := range snapshots {
		v.exported(name, want)
	}
	r.unnoticed()
}

// unnoticed stops the load, and checks that it has kept its session and its data.
func (r *loaded) unnoticed() {
	r.t.Helper()
	r.flow(50)
	r.stop()
	if report := r.check("the handovers", 0); report.Unknown+r.client.Reconnects() > 0 {
		r.t.Error("the host has lost its session")
	}
	r.verify("after the handovers")
}
