package load

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

// A multipath host checks each path every pathCheckEvery, and gives a path up when a command takes pathTimeout.
const pathCheckEvery, pathTimeout = 2 * time.Second, 8 * time.Second

// These are the timings of Linux with the settings of "ashlar host attach".
const linuxPing, linuxFailAfter = 2 * time.Second, 5 * time.Second

// activeOptimized is the asymmetric access state of the preferred paths (SPC-4 6.37).
const activeOptimized = 0

// multipath is a host with a session at each portal of a target. It alternates between its optimized paths.
type multipath struct {
	name   string
	paths  []*hostPath
	turn   atomic.Uint32
	logins atomic.Int64
	// failAfter is how long commands wait for a lost session to log in again, before they take another path.
	failAfter time.Duration
}

// hostPath is the session of a multipath host at one portal.
type hostPath struct {
	cfg initiator.Config
	// session is nil while the path has failed.
	session   atomic.Pointer[initiator.Session]
	optimized atomic.Bool
	// failsAt is when commands stop waiting for a lost session, or nil before the first loss.
	failsAt atomic.Pointer[time.Time]
	// loss says when and why the path last failed, or is nil.
	loss atomic.Pointer[string]
}

func newMultipath(name, target string, portals []string) *multipath {
	m := &multipath{name: name}
	for i, portal := range portals {
		cfg := initiator.Config{Portal: portal, Target: target, Name: name, ISID: [6]byte{0x80, 5: byte(i + 1)}, ReportAccess: true}
		m.paths = append(m.paths, &hostPath{cfg: cfg})
	}
	return m
}

// maintain keeps a path logged in until ctx is done.
func (m *multipath) maintain(ctx context.Context, p *hostPath) {
	for ctx.Err() == nil {
		s, err := initiator.Dial(ctx, p.cfg)
		if err == nil {
			m.logins.Add(1)
			err = m.watch(ctx, p, s)
			p.loss.Store(new(fmt.Sprintf("%s %s at %s: %v", time.Now().UTC().Format(time.StampMilli), m.name, p.cfg.Portal, err)))
		}
		_ = wait.Sleep(ctx, pathCheckEvery) // the loop checks ctx
	}
}

// watch follows the state of a path until its session fails, closes that, and returns the reason.
func (m *multipath) watch(ctx context.Context, p *hostPath, s *initiator.Session) error {
	defer s.Close()
	defer func() {
		if p.session.Load() != nil {
			p.failsAt.Store(new(time.Now().Add(m.failAfter)))
			p.session.Store(nil)
		}
	}()
	group, err := portGroup(ctx, s)
	for err == nil {
		var states map[uint16]byte
		states, err = accessStates(ctx, s)
		if err != nil {
			return err
		}
		p.optimized.Store(states[group] == activeOptimized)
		p.session.Store(s)
		select {
		case <-ctx.Done():
			err = ctx.Err()
		case <-s.Done():
			err = initiator.ErrClosed
		case <-time.After(pathCheckEvery):
		}
	}
	return err
}

// usable reports whether commands go to the path, or wait for it.
func (p *hostPath) usable() bool {
	if p.session.Load() != nil {
		return true
	}
	failsAt := p.failsAt.Load()
	return failsAt != nil && time.Now().Before(*failsAt)
}

// live returns the session of a path, or nil.
func (p *hostPath) live() *initiator.Session {
	s := p.session.Load()
	if s == nil {
		return nil
	}
	select {
	case <-s.Done():
		return nil
	default:
		return s
	}
}

// choose returns the session for the next command: an optimized one in turn, otherwise the first that works. It returns
// nil if the command has to wait.
func (m *multipath) choose() *initiator.Session {
	var optimized []*hostPath
	var first *hostPath
	for _, p := range slices.Backward(m.paths) {
		if !p.usable() {
			continue
		}
		first = p
		if p.optimized.Load() {
			optimized = append(optimized, p)
		}
	}
	switch {
	case len(optimized) > 0:
		return optimized[m.turn.Add(1)%uint32(len(optimized))].live()
	case first != nil:
		return first.live()
	}
	return nil
}

// session waits for a path until ctx ends.
func (m *multipath) session(ctx context.Context) (*initiator.Session, error) {
	for {
		if s := m.choose(); s != nil {
			return s, nil
		}
		if err := wait.Sleep(ctx, busyPause); err != nil {
			return nil, err
		}
	}
}

// do runs a command until it has a final status, on another path if necessary.
func (m *multipath) do(ctx context.Context, lun uint16, command func(context.Context, *initiator.Session) error) error {
	for {
		if s := m.choose(); s != nil {
			err := onPath(ctx, s.Unit(lun), command)
			if !errors.Is(err, initiator.ErrClosed) && !initiator.Retryable(err) && !initiator.Aborted(err) {
				return err
			}
		}
		if err := wait.Sleep(ctx, busyPause); err != nil {
			return err
		}
	}
}

// onPath runs a command on one path, and retries it while the target asks for that, for at most pathTimeout.
func onPath(ctx context.Context, s *initiator.Session, command func(context.Context, *initiator.Session) error) error {
	ctx, cancel := context.WithTimeout(ctx, pathTimeout)
	defer cancel()
	for {
		err := command(ctx, s)
		if !initiator.Retryable(err) || wait.Sleep(ctx, busyPause) != nil {
			return err
		}
	}
}

// checkPaths returns an error unless exactly n paths work, all report the same states, and the one optimized port group
// is among them.
func (m *multipath) checkPaths(ctx context.Context, n int) error {
	var own, optimized []uint16
	var reports []string
	for _, p := range m.paths {
		s := p.live()
		if s == nil {
			continue
		}
		group, err := portGroup(ctx, s)
		if err != nil {
			return err
		}
		states, err := accessStates(ctx, s)
		if err != nil {
			return err
		}
		own = append(own, group)
		reports = append(reports, fmt.Sprint(states))
		optimized = optimized[:0]
		for g, state := range states {
			if state == activeOptimized {
				optimized = append(optimized, g)
			}
		}
	}
	reports = slices.Compact(reports)
	if len(own) != n || len(reports) != 1 || len(optimized) != 1 || !slices.Contains(own, optimized[0]) {
		return fmt.Errorf("%s has paths in the port groups %v, which report the states %v", m.name, own, reports)
	}
	return nil
}

// dataIn returns a command that reads at most 4 KiB of parameter data into *data.
func dataIn(cdb [16]byte, data *[]byte) func(context.Context, *initiator.Session) error {
	return func(ctx context.Context, s *initiator.Session) error {
		c := &initiator.Command{CDB: cdb, In: make([]byte, 0x1000)}
		residual, err := s.Do(ctx, c)
		*data = c.In[:len(c.In)-residual]
		return err
	}
}

// portGroup returns the target port group of a session, from VPD page 83h.
func portGroup(ctx context.Context, s *initiator.Session) (uint16, error) {
	var page []byte
	if err := onPath(ctx, s, dataIn([16]byte{0x12, 0x01, 0x83, 0x10}, &page)); err != nil {
		return 0, err
	}
	_, designator, found := bytes.Cut(page, []byte{0x51, 0x95, 0x00, 0x04})
	if !found {
		return 0, fmt.Errorf("no target port group in % X", page)
	}
	return binary.BigEndian.Uint16(designator[2:]), nil
}

// accessStates returns the state of each target port group. Each must have one port.
func accessStates(ctx context.Context, s *initiator.Session) (map[uint16]byte, error) {
	var data []byte
	if err := onPath(ctx, s, dataIn([16]byte{0xA3, 0x0A, 8: 0x10}, &data)); err != nil {
		return nil, err
	}
	states := map[uint16]byte{}
	for group := range slices.Chunk(data[4:], 12) {
		states[binary.BigEndian.Uint16(group[2:])] = group[0] & 0x0F
	}
	return states, nil
}
