package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
)

const (
	opRead16  = 0x88
	opWrite16 = 0x8a
)

// TestRoundTrip writes over iSCSI to a cluster of real processes, and reads the data back before and after a restart.
func TestRoundTrip(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	want := make([]byte, 256<<10)
	_, _ = rand.NewChaCha8([32]byte{1}).Read(want)
	checkData := func(t *testing.T, h *wire.Host) {
		if got := transfer(t, h, opRead16, len(want), nil); !bytes.Equal(got, want) {
			t.Error("the volume has other data than was written")
		}
	}
	ok := t.Run("new cluster", func(t *testing.T) {
		h := startAndLogIn(t, dir)
		transfer(t, h, opWrite16, 0, want)
		checkData(t, h)
	})
	if ok {
		t.Run("after a restart", func(t *testing.T) { checkData(t, startAndLogIn(t, dir)) })
	}
}

// startAndLogIn runs "ashlar dev" in dir until the test ends, and logs in to its volume.
func startAndLogIn(t *testing.T, dir string) *wire.Host {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), keptTimeout)
	t.Cleanup(cancel)
	c := startKept(ctx, t, dir, nil)
	h, err := wire.Open(ctx, c.Portal, wire.Login{Initiator: "iqn.2026-11.com.example:host", Target: "iqn.2026-11.dev.ashlar:demo"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(h.Close)
	h.Timeout = time.Minute
	if err := h.Ready(); err != nil {
		t.Fatal(err)
	}
	return h
}

// transfer reads in bytes or writes out, at the beginning of the volume.
func transfer(t *testing.T, h *wire.Host, op byte, in int, out []byte) []byte {
	t.Helper()
	const blockSize = 512
	cdb := make([]byte, 16)
	cdb[0] = op
	binary.BigEndian.PutUint32(cdb[10:], uint32((in+len(out))/blockSize))
	r, err := h.Do(cdb, in, out)
	if err == nil {
		err = r.Err()
	}
	if err != nil {
		t.Fatal(err)
	}
	return r.Data
}
