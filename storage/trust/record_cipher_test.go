package trust_test

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"testing"
	"testing/iotest"

	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// talked returns the ends of a TLS connection that has carried different numbers of records in its two directions.
func talked(t *testing.T) (client, server *trust.Conn) {
	c := trusttest.Closed(t)
	m := meet(t, c.Machine(t, trust.Gateway), c.Machine(t, trust.Chunkserver), trust.Chunkserver)
	if m.err != nil {
		t.Fatal(m.err)
	}
	for _, ends := range [][2]*trust.Conn{{m.dialled, m.accepted}, {m.accepted, m.dialled}, {m.dialled, m.accepted}} {
		_, writeErr := ends[0].Write(make([]byte, 20_000))
		_, readErr := io.ReadFull(ends[1], make([]byte, 20_000))
		if err := errors.Join(writeErr, readErr); err != nil {
			t.Fatal(err)
		}
	}
	return m.dialled, m.accepted
}

func randomPieces(rng *rand.Rand) (pieces [][]byte) {
	for range 40 {
		p := make([]byte, []int{0, 1, 100, 4096, 16<<10 - 1, 16 << 10, 16<<10 + 1, 70_000}[rng.IntN(8)])
		for i := range p {
			p[i] = byte(rng.Uint32())
		}
		pieces = append(pieces, p)
	}
	return pieces
}

// sealAll returns the records of all pieces, which it seals in steps of random sizes.
func sealAll(t *testing.T, c *trust.Conn, rng *rand.Rand, pieces [][]byte) (records []byte) {
	pieces = slices.Clone(pieces)
	for len(pieces) > 0 {
		var took int
		var err error
		records, took, err = c.Seal(records, pieces, 1+rng.IntN(100_000))
		if err != nil {
			t.Fatal(err)
		}
		for len(pieces) > 0 && took >= len(pieces[0]) {
			took -= len(pieces[0])
			pieces = pieces[1:]
		}
		if took > 0 {
			pieces[0] = pieces[0][took:]
		}
	}
	return records
}

// readAll reads n bytes in steps of random sizes.
func readAll(t *testing.T, c *trust.Conn, rng *rand.Rand, n int) []byte {
	got := make([]byte, n)
	for at := 0; at < n; {
		read, err := c.Read(got[at:min(n, at+1+rng.IntN(40_000))])
		if err != nil {
			t.Fatalf("after %d of %d bytes: %v", at, n, err)
		}
		at += read
	}
	return got
}

// TestDetachedSpeaksTLS exchanges data between a detached end and crypto/tls.
func TestDetachedSpeaksTLS(t *testing.T) {
	for seed := range uint64(6) {
		rng := rand.New(rand.NewPCG(seed, 0))
		detached, other := talked(t)
		if seed%2 == 1 {
			detached, other = other, detached
		}
		t.Log(tls.CipherSuiteName(other.Conn.(*tls.Conn).ConnectionState().CipherSuite))
		socket, err := detached.Socket()
		if err != nil {
			t.Fatal(err)
		}
		detached.Detach(iotest.HalfReader(socket))
		pieces := randomPieces(rng)
		want := slices.Concat(pieces...)
		records := sealAll(t, detached, rng, pieces)
		go func() { _, _ = socket.Write(records) }()
		if !bytes.Equal(readAll(t, other, rng, len(want)), want) {
			t.Fatal("crypto/tls has read other data")
		}
		go func() {
			for _, p := range pieces {
				_, _ = other.Write(p)
			}
		}()
		if !bytes.Equal(readAll(t, detached, rng, len(want)), want) {
			t.Fatal("the detached end has read other data")
		}
		if _, err := detached.Write([]byte{1}); err == nil {
			t.Error("crypto/tls may still write")
		}
	}
}

// TestDetachedWithoutAES repeats that test as on a CPU without AES instructions.
func TestDetachedWithoutAES(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run=^TestDetachedSpeaksTLS$")
	cmd.Env = append(os.Environ(), "GODEBUG=cpu.aes=off")
	out, err := cmd.CombinedOutput()
	if err != nil || !bytes.Contains(out, []byte("CHACHA20")) {
		t.Fatalf("%v\n%s", err, out)
	}
}

// TestDetachedRefusesOtherRecords changes the two records "first" and "later" on their way.
func TestDetachedRefusesOtherRecords(t *testing.T) {
	const size = 5 + 5 + 1 + 16
	flip := func(at int) func([]byte) []byte {
		return func(b []byte) []byte {
			b[at] ^= 1
			return b
		}
	}
	for name, c := range map[string]struct {
		change func([]byte) []byte
		want   string
	}{
		"type":      {flip(0), ""},
		"length":    {flip(4), ""},
		"data":      {flip(size + 5), "first"},
		"tag":       {flip(size - 1), ""},
		"too long":  {func(b []byte) []byte { return append([]byte{23, 3, 3, 0xff, 0xff}, b...) }, ""},
		"too short": {func(b []byte) []byte { return append([]byte{23, 3, 3, 0, 16}, b...) }, ""},
		"dropped":   {func(b []byte) []byte { return b[size:] }, ""},
		"repeated":  {func(b []byte) []byte { return slices.Concat(b[:size], b) }, "first"},
		"cut":       {func(b []byte) []byte { return b[:size+7] }, "first"},
	} {
		t.Run(name, func(t *testing.T) {
			client, server := talked(t)
			client.Detach(bytes.NewReader(nil))
			records, _, _ := client.Seal(nil, [][]byte{[]byte("first")}, 5)
			records, _, _ = client.Seal(records, [][]byte{[]byte("later")}, 5)
			server.Detach(bytes.NewReader(c.change(records)))
			got, err := io.ReadAll(server)
			n, again := server.Read(make([]byte, 10))
			if err == nil || string(got) != c.want || n > 0 || again == nil {
				t.Errorf("read %q and %v, then %d bytes and %v", got, err, n, again)
			}
		})
	}
}

// TestDetachTwice: the keys are gone, because new counters would repeat nonces.
func TestDetachTwice(t *testing.T) {
	client, _ := talked(t)
	client.Detach(bytes.NewReader(nil))
	client.Detach(bytes.NewReader(nil))
	if records, _, err := client.Seal(nil, [][]byte{{1}}, 1); err == nil {
		t.Errorf("it has sealed %x", records)
	}
}

// TestDetachAfterIgnoredRecord: crypto/tls ignores a change_cipher_spec record, which is not authenticated. If it counted, the
// loss of the first record after Detach would go unnoticed.
func TestDetachAfterIgnoredRecord(t *testing.T) {
	for lost, want := range []string{"firstlater", ""} {
		client, server := talked(t)
		socket, err := client.Socket()
		if err != nil {
			t.Fatal(err)
		}
		_, ignoredErr := socket.Write([]byte{20, 3, 3, 0, 1, 1})
		_, writeErr := client.Write([]byte{1})
		_, readErr := io.ReadFull(server, make([]byte, 1))
		if err := errors.Join(ignoredErr, writeErr, readErr); err != nil {
			t.Fatal(err)
		}
		client.Detach(bytes.NewReader(nil))
		first, _, _ := client.Seal(nil, [][]byte{[]byte("first")}, 5)
		later, _, _ := client.Seal(nil, [][]byte{[]byte("later")}, 5)
		server.Detach(bytes.NewReader(slices.Concat([][]byte{first, later}[lost:]...)))
		if got, err := io.ReadAll(server); string(got) != want {
			t.Errorf("with %d records lost: read %q and %v, want %q", lost, got, err, want)
		}
	}
}
