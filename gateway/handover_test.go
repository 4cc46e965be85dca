package gateway

import (
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/ashlar-storage/ashlar/gateway/internal/handoverstate"
	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// loadFixture returns the state of format 1, with new sockets: a listener, and the connection of its only session. That
// session holds a persistent reservation, and has written to a volume with a limit. The file was made by
//
//	go test -run TestHandover/changes ./internal/machine/daemon -handover.fixture FILE
func loadFixture(t *testing.T) (*handoverstate.Gateway, Config) {
	data, err := os.ReadFile("testdata/handover-1.binpb")
	must(t, err)
	s, err := handoverstate.Decode(data)
	must(t, err)
	s.Level = uint32(level.Oldest)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer l.Close()
	host, err := net.Dial("tcp", l.Addr().String())
	must(t, err)
	t.Cleanup(func() { _ = host.Close() })
	conn, err := l.Accept()
	must(t, err)
	defer conn.Close()
	for index, socket := range map[uint32]any{s.GetPortal().GetListeners()[0]: l, s.GetPortal().GetSessions()[0].GetSockets()[0].GetFd(): conn} {
		raw, err := socket.(syscall.Conn).SyscallConn()
		must(t, err)
		must(t, raw.Control(func(fd uintptr) {
			dup, err := syscall.Dup(int(fd))
			must(t, err)
			s.Descriptors[index] = int32(dup)
		}))
	}
	cfg := Default()
	cfg.Portals = []string{l.Addr().String()}
	cfg.Metaservers = []string{freeport.Address(t)} // which is down
	return s, cfg
}

func resumeFrom(t *testing.T, cfg Config, s *handoverstate.Gateway) (*Gateway, error) {
	g, err := New(cfg, Options{})
	must(t, err)
	data, err := proto.Marshal(s)
	must(t, err)
	_, err = g.Resume(data)
	return g, err
}

// TestFormat1: damaged variants of a state are refused without harm. The state itself is resumed, and passed on unchanged.
func TestFormat1(t *testing.T) {
	s, cfg := loadFixture(t)
	for want, damage := range map[string]func(*handoverstate.Gateway){
		"format 99":       func(s *handoverstate.Gateway) { s.Format = 99 },
		"--offline":       func(s *handoverstate.Gateway) { s.Level = uint32(level.Oldest - 1) },
		"try again":       func(s *handoverstate.Gateway) { s.Level = 0 },
		"incomplete":      func(s *handoverstate.Gateway) { s.Exports = nil },
		"reservations":    func(s *handoverstate.Gateway) { s.Units[0].Reservations = nil },
		"not exported":    func(s *handoverstate.Gateway) { s.Volumes.Backends[0].Volume = 99 },
		"missing or used": func(s *handoverstate.Gateway) { s.Descriptors = s.Descriptors[:1] },
		"0 logical units": func(s *handoverstate.Gateway) { s.Units = nil },
	} {
		damaged := proto.CloneOf(s)
		damage(damaged)
		if _, err := resumeFrom(t, cfg, damaged); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	g, err := resumeFrom(t, cfg, s)
	must(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- g.Run(ctx) }()
	defer func() {
		cancel()
		_ = g.portal.Load().Close(t.Context()) // the host does not log out
		<-ended
	}()
	g.mu.Lock() // as while exports are applied: hosts must not wait for that
	_, err = g.HandOver(ctx, AsSuccessor(), func(*Handover) error { return errors.New("replaced") })
	g.mu.Unlock()
	if err == nil || !strings.Contains(err.Error(), "still applying") {
		t.Fatal(err)
	}
	var next *handoverstate.Gateway
	noExec := errors.New("no exec")
	dropped, err := g.HandOver(ctx, Successor{Formats: []uint32{1, 99}, Level: level.Newest}, func(h *Handover) (err error) {
		next, err = handoverstate.Decode(h.State)
		return errors.Join(err, noExec)
	})
	if next == nil || !errors.Is(err, noExec) || dropped != 0 {
		t.Fatal(dropped, err)
	}
	for _, b := range s.GetVolumes().GetBackends() {
		if b.GetEpoch() != 0 {
			b.Generation++ // the successor's fence
		}
	}
	for name, parts := range map[string][2]*handoverstate.Gateway{
		"exports":  {{Exports: s.Exports, History: s.History, Level: s.Level}, {Exports: next.Exports, History: next.History, Level: next.Level}},
		"units":    {{Units: s.Units, Leaders: s.Leaders}, {Units: next.Units, Leaders: next.Leaders}},
		"backends": {{Volumes: &handoverstate.Volumes{Backends: s.Volumes.Backends}}, {Volumes: &handoverstate.Volumes{Backends: next.Volumes.Backends}}},
	} {
		if !proto.Equal(parts[0], parts[1]) {
			t.Errorf("%s: got %v, want %v", name, parts[1], parts[0])
		}
	}
	if was, now := s.GetPortal().GetSessions(), next.GetPortal().GetSessions(); len(now) != 1 || !proto.Equal(was[0].GetLogin(), now[0].GetLogin()) {
		t.Errorf("got the sessions %v", now)
	}
}

func TestChooseFormat(t *testing.T) {
	for _, c := range []struct {
		written, read []uint32
		want          uint32
	}{
		{[]uint32{1}, []uint32{1, 2}, 1},
		{[]uint32{1, 2}, []uint32{1}, 1},
		{[]uint32{1, 2}, []uint32{3, 2}, 2},
		{[]uint32{2, 1}, []uint32{1, 2}, 2},
		{[]uint32{1}, []uint32{2, 3}, 0},
		{[]uint32{1}, nil, 0},
	} {
		if got := handoverstate.Choose(c.written, c.read); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
	if !slices.Contains(AsSuccessor().Formats, 1) {
		t.Error("the format of the fixture is not offered")
	}
}
