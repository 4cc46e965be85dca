//go:build !race

package gotgt

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"github.com/gostor/gotgt/pkg/api"

	"github.com/ashlar-storage/ashlar/gateway/gotgt"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

const (
	portal = "127.0.0.1:3260"
	target = "iqn.2026-11.dev.ashlar.test:gotgt"
)

// bridge connects real and virtual time. gotgt and its initiator use real sockets, so they must run outside the
// cluster's bubble. The volume's channels and timers belong to the bubble, so the test's goroutine runs each SCSI
// command. The bridge and its channels must be created outside.
type bridge struct {
	// ctx ends with the test.
	ctx context.Context
	// outside and inside carry the functions to run in real and in virtual time.
	outside, inside chan func()
	// results has the result of each function that has run outside.
	results chan error
	// served has the result of Serve.
	served  chan error
	session *initiator.Session
}

func newBridge(t *testing.T) *bridge {
	b := &bridge{
		ctx: t.Context(), outside: make(chan func()), inside: make(chan func()), results: make(chan error), served: make(chan error, 1),
	}
	go func() {
		for f := range b.outside {
			f()
		}
	}()
	t.Cleanup(func() {
		close(b.outside)
		if b.session != nil {
			b.session.Close()
			must(t, <-b.served)
		}
	})
	return b
}

// run calls f in real time, and meanwhile runs the commands that gotgt receives.
func (b *bridge) run(f func() error) error {
	b.outside <- func() { b.results <- f() }
	for {
		select {
		case command := <-b.inside:
			command()
		case err := <-b.results:
			return err
		}
	}
}

// start serves a store, and logs in.
func (b *bridge) start(store api.BackingStore) error {
	return b.run(func() (err error) {
		ready := make(chan struct{})
		go func() {
			b.served <- gotgt.Serve(b.ctx, netip.MustParseAddrPort(portal), target, bridgedStore{store, b}, func() { close(ready) })
		}()
		select {
		case <-ready:
		case err := <-b.served:
			return err
		}
		b.session, err = initiator.Dial(b.ctx, initiator.Config{
			Portal: portal, Target: target, Name: "iqn.2026-11.dev.ashlar.test:host", LoginTimeout: time.Hour,
		})
		return err
	})
}

// bridgedStore is a store whose logical unit runs its commands in virtual time.
type bridgedStore struct {
	api.BackingStore
	bridge *bridge
}

func (s bridgedStore) Open(unit *api.SCSILu, path string) error {
	err := s.BackingStore.Open(unit, path)
	perform := unit.PerformCommand
	unit.PerformCommand = func(target int, cmd *api.SCSICommand) api.SAMStat {
		status := make(chan api.SAMStat, 1)
		s.bridge.inside <- func() { status <- perform(target, cmd) }
		return <-status
	}
	return err
}

func (b *bridge) do(cmd *initiator.Command) error {
	return b.run(func() error {
		_, err := b.session.Do(b.ctx, cmd)
		return err
	})
}

func (b *bridge) capacity() (size int64, err error) {
	err = b.run(func() error {
		blocks, length, err := b.session.Capacity(b.ctx)
		size = int64(blocks) * int64(length)
		return err
	})
	return size, err
}

func (b *bridge) read(data []byte, offset int64) error {
	return b.run(func() error { return b.session.Read(b.ctx, uint64(offset/sector), sector, data) })
}

func (b *bridge) write(data []byte, offset int64) error {
	return b.run(func() error { return b.session.Write(b.ctx, uint64(offset/sector), sector, data) })
}

func (b *bridge) unmap(offset, length int64) error {
	return b.run(func() error { return b.session.Unmap(b.ctx, uint64(offset/sector), uint32(length/sector)) })
}

func (b *bridge) sync() error {
	return b.run(func() error { return b.session.Sync(b.ctx) })
}
