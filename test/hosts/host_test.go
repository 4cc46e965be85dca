//go:build e2e

package hosts

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

func TestHostDiscovery(t *testing.T) {
	u := newUnit(t, "256MiB")
	out := e2e.Tool(t, e2e.ToolMax, "iscsi-ls", "-s", "iscsi://"+u.Portal)
	if !strings.Contains(out, "Target:"+u.Target) {
		t.Errorf("iscsi-ls does not list %s:\n%s", u.Target, out)
	}
	if !strings.Contains(out, fmt.Sprintf("Lun:%d", u.LUN)) || !strings.Contains(out, "DIRECT_ACCESS") {
		t.Errorf("iscsi-ls does not list LUN %d:\n%s", u.LUN, out)
	}
}

func TestHostInquiry(t *testing.T) {
	u := newUnit(t, "256MiB")
	out := e2e.Tool(t, e2e.ToolMax, "iscsi-inq", u.URL())
	if !strings.Contains(out, "Peripheral Device Type:DIRECT_ACCESS") {
		t.Errorf("standard INQUIRY:\n%s", out)
	}
	for _, page := range []string{"0x00", "0x80", "0x83", "0xb0", "0xb1", "0xb2"} {
		if out, err := e2e.Try(t, e2e.ToolMax, "iscsi-inq", "-e", "1", "-c", page, u.URL()); err != nil {
			t.Errorf("VPD page %s: %v\n%s", page, err, out)
		}
	}
	cap16 := e2e.Tool(t, e2e.ToolMax, "iscsi-readcapacity16", u.URL())
	if u.Cluster != nil && !strings.Contains(cap16, "Total size:268435456") {
		t.Errorf("READ CAPACITY(16) of a 256 MiB volume:\n%s", cap16)
	}
}

// randomImage makes a file of n bytes: random data with a hole of zeros in its middle.
func randomImage(t *testing.T, n int) string {
	t.Helper()
	b := make([]byte, n)
	if _, err := rand.Read(b); err != nil {
		t.Fatal(err)
	}
	clear(b[n/2 : n/2+n/8])
	name := filepath.Join(t.TempDir(), "image")
	if err := os.WriteFile(name, b, 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

// TestHostConvert copies an image to the unit with QEMU, compares it, and copies it back.
func TestHostConvert(t *testing.T) {
	const size = 64 << 20
	u := newUnit(t, "64MiB")
	img := randomImage(t, size)
	e2e.Tool(t, 2*e2e.ToolMax, "qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", "-m", "8", img, u.URL())
	back := filepath.Join(t.TempDir(), "back")
	// An oracle's unit is larger than the image: read the image's length only.
	e2e.Tool(t, 2*e2e.ToolMax, "qemu-img", "dd", "-f", "raw", "-O", "raw", "bs=1M", "count=64", "if="+u.URL(), "of="+back)
	e2e.Tool(t, e2e.ToolMax, "cmp", "-n", fmt.Sprint(size), img, back)
	if u.Cluster != nil {
		e2e.Tool(t, 2*e2e.ToolMax, "qemu-img", "compare", "-f", "raw", "-F", "raw", img, u.URL())
	}
}

// TestHostPatterns writes patterns with qemu-io, discards and zeroes parts of them, and reads all of it again,
// in this and in a new session.
func TestHostPatterns(t *testing.T) {
	u := newUnit(t, "64MiB")
	qemuIO := func(commands ...string) string {
		args := []string{"-f", "raw", "-t", "none"}
		for _, c := range commands {
			args = append(args, "-c", c)
		}
		out := e2e.Tool(t, e2e.ToolMax, "qemu-io", append(args, u.URL())...)
		for _, bad := range []string{"failed", "Pattern verification", "error"} {
			if strings.Contains(out, bad) {
				t.Errorf("qemu-io: %s", out)
			}
		}
		return out
	}
	qemuIO(
		"write -P 0x11 0 8M", "write -P 0x22 8M 4k", "write -P 0x33 8k 512", "write -P 0x44 9k 1536",
		"read -P 0x33 8k 512", "read -P 0x11 8704 512", "read -P 0x44 9k 1536", "read -P 0x22 8M 4k",
		"aio_write -P 0x55 16M 1M", "aio_write -P 0x66 20M 3M", "aio_flush", "flush",
		"write -z 1M 1M", "write -z -u 3M 1M", "discard 5M 1M",
	)
	checks := []string{
		"read -P 0x11 0 8k", "read -P 0x33 8k 512", "read -P 0 1M 1M", "read -P 0x11 2M 1M", "read -P 0 3M 1M",
		"read -P 0x55 16M 1M", "read -P 0x66 20M 3M", "read -P 0x11 7M 1M",
	}
	if u.Cluster != nil { // LBPRZ: discarded blocks read zero
		checks = append(checks, "read -P 0 5M 1M")
	}
	qemuIO(checks...)
}

// TestHostThin checks that a volume takes space when it is written and gives it back when it is discarded.
func TestHostThin(t *testing.T) {
	e2e.SkipForeign(t)
	u := newUnit(t, "256MiB")
	if n := allocated(t, u); n != 0 {
		t.Errorf("a new volume has %d bytes allocated", n)
	}
	e2e.Tool(t, e2e.ToolMax, "qemu-io", "-f", "raw", "-t", "none", "-c", "write -P 1 0 64M", u.URL())
	awaitAllocated(t, u, func(n int64) bool { return n >= 64<<20 }, "64 MiB or more after a write")
	e2e.Tool(t, e2e.ToolMax, "qemu-io", "-f", "raw", "-t", "none", "-d", "unmap", "-c", "discard 0 48M", u.URL())
	awaitAllocated(t, u, func(n int64) bool { return n <= 17<<20 }, "17 MiB or less after a discard of 48 MiB")
}

// allocated asks for the bytes that a volume holds.
func allocated(t *testing.T, u e2e.Unit) int64 {
	t.Helper()
	return allocatedOf(t, e2e.Admin(t, u.Cluster, "volume", "show", u.Volume, "-o", "json"))
}

// allocatedOf finds "allocated" in the JSON of "volume show", whatever it is nested in.
func allocatedOf(t *testing.T, text string) int64 {
	t.Helper()
	var v any
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	if err := d.Decode(&v); err != nil {
		t.Fatalf("volume show -o json: %v\n%s", err, text)
	}
	m, ok := v.(map[string]any)
	if !ok {
		t.Fatalf("volume show -o json is no object:\n%s", text)
	}
	for _, key := range []string{"allocated", "allocated_bytes", "allocatedBytes"} {
		var n int64
		if _, err := fmt.Sscan(fmt.Sprint(m[key]), &n); m[key] != nil && err == nil {
			return n
		}
	}
	t.Fatalf("volume show -o json has no allocated bytes:\n%s", text)
	return 0
}

// awaitAllocated polls: the figure travels with the chunkservers' heartbeats.
func awaitAllocated(t *testing.T, u e2e.Unit, ok func(int64) bool, what string) {
	t.Helper()
	var n int64
	for range 100 {
		n = allocated(t, u)
		if ok(n) {
			return
		}
		time.Sleep(200 * time.Millisecond)
	}
	t.Errorf("%d bytes allocated, want %s", n, what)
}
