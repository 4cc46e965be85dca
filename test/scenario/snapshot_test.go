package scenario

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

// snapped is a volume with a host, and a copy of its bytes. In its commands, VOL stands for its name.
type snapped struct {
	t      *testing.T
	rack   *rack
	volume string
	client *load.Client
	want   []byte
}

// attach exports a volume that holds the given bytes, and logs in.
func (r *rack) attach(volume string, want []byte) *snapped {
	r.t.Helper()
	v := &snapped{t: r.t, rack: r, volume: volume, client: r.export(volume), want: slices.Clone(want)}
	v.session()
	return v
}

func (v *snapped) session() *initiator.Session {
	v.t.Helper()
	return session(v.t, v.client)
}

func (v *snapped) run(line string) string {
	v.t.Helper()
	return v.rack.run("%s", strings.ReplaceAll(line, "VOL", v.volume))
}

func (v *snapped) decode(line string, to any) {
	v.t.Helper()
	must(v.t, json.Unmarshal([]byte(v.run(line+" -o json")), to))
}

func (v *snapped) refused(line string, texts ...string) {
	v.t.Helper()
	v.rack.refused(strings.ReplaceAll(line, "VOL", v.volume), texts...)
}

func (v *snapped) write(at, n int) {
	v.t.Helper()
	rand.Read(v.want[at : at+n])
	must(v.t, again(v.t, func(ctx context.Context) error { return v.session().Write(ctx, uint64(at/512), 512, v.want[at:at+n]) }))
}

func (v *snapped) unmap(at, n int) {
	v.t.Helper()
	clear(v.want[at : at+n])
	must(v.t, again(v.t, func(ctx context.Context) error { return v.session().Unmap(ctx, uint64(at/512), uint32(n/512)) }))
}

// whole reads the volume, and compares it with its bytes.
func (v *snapped) whole(when string) {
	v.t.Helper()
	for at := 0; at < len(v.want); at += mib {
		got := make([]byte, min(mib, len(v.want)-at))
		must(v.t, again(v.t, func(ctx context.Context) error { return v.session().Read(ctx, uint64(at/512), 512, got) }))
		if !bytes.Equal(got, v.want[at:at+len(got)]) {
			v.t.Fatalf("%s: volume %s has other bytes in MiB %d", when, v.volume, at/mib)
		}
	}
}

// told sends TEST UNIT READY, and compares the sense code.
func (v *snapped) told(key, asc, ascq byte) bool {
	v.t.Helper()
	_, err := command(v.t, v.session(), 0, 0x00)
	return refusedWith(err, key, asc, ascq)
}

// take takes a snapshot and returns its bytes.
func (v *snapped) take(name string) []byte {
	v.run("volume snapshot create VOL --name " + name)
	return slices.Clone(v.want)
}

// streamed exports a snapshot to stdout.
func (v *snapped) streamed(name string) []byte {
	v.t.Helper()
	var out bytes.Buffer
	must(v.t, <-v.rack.background(v.t.Context(), &out, "volume export "+v.volume+"@"+name+" -"))
	return out.Bytes()
}

// exported compares a snapshot with its bytes, in a file and in a stream. It returns the disk space of the file.
func (v *snapped) exported(name string, want []byte) int64 {
	v.t.Helper()
	file := filepath.Join(v.t.TempDir(), "disk.raw")
	v.run("volume export VOL@" + name + " " + file)
	got, err := os.ReadFile(file)
	must(v.t, err)
	if !bytes.Equal(got, want) || !bytes.Equal(v.streamed(name), want) {
		v.t.Errorf("snapshot %s has other bytes", name)
	}
	var info syscall.Stat_t
	must(v.t, syscall.Stat(file, &info))
	return info.Blocks * 512
}

// diff returns the changes as text.
func (v *snapped) diff(flags string) (text string) {
	var all []struct {
		Offset int `json:"offset_bytes"`
		Length int `json:"length_bytes"`
		Kind   string
	}
	v.decode("volume diff VOL "+flags, &all)
	for _, c := range all {
		text += fmt.Sprintf("%s %d+%d, ", c.Kind, c.Offset, c.Length)
	}
	return text
}

// space returns used and unique bytes of the snapshots, as text.
func (v *snapped) space() (text string) {
	var all []struct {
		Name   string
		Used   int `json:"used_bytes"`
		Unique int `json:"unique_bytes"`
	}
	v.decode("volume snapshot list VOL", &all)
	for _, s := range all {
		text += fmt.Sprintf("%s %d %d, ", s.Name, s.Used>>10, s.Unique>>10)
	}
	return text
}

func (v *snapped) keeps(n int) {
	v.t.Helper()
	v.rack.await(fmt.Sprint("snapshots hold ", n, " bytes"), func() bool {
		var o struct {
			Bytes int `json:"snapshot_bytes"`
		}
		v.decode("volume show VOL", &o)
		return o.Bytes == n
	})
}

// TestSnapshots goes through the life of snapshots, as an administrator and a host see it. The volume is striped, grows, and ends within a block.
func TestSnapshots(t *testing.T) {
	scenario(t, func(t *testing.T) {
		const size, grown = 10*mib + 512, 40 * mib
		r := newRack(t, threeDisks)
		r.run("volume create snapped --chunk-size 1M --stripe-unit 64K --stripe-count 4 --size %d", size)
		v := r.attach("snapped", make([]byte, size))

		v.write(0, mib)
		v.write(size-512, 512)
		one := v.take("one")
		v.write(60<<10, 8<<10)
		v.write(5*mib+512, 512)
		v.unmap(256<<10, 128<<10)
		two := v.take("two")
		v.run(fmt.Sprint("volume resize VOL --size ", grown))
		v.want = append(v.want, make([]byte, grown-size)...)
		v.write(30*mib, 4096)
		three := v.take("three")
		v.write(0, mib)

		if used := v.exported("one", one); used > 2*mib {
			t.Errorf("the file takes %d bytes", used)
		}
		v.exported("two", two)
		v.exported("three", three)
		for flags, want := range map[string]string{
			"--to one":              "data 0+1048576, data 10485760+512, ",
			"--from one --to two":   "data 61440+8192, zero 262144+131072, data 5242880+4096, ",
			"--from two --to three": "data 31457280+4096, ",
			"--from three --to two": "",
		} {
			if got := v.diff(flags); got != want {
				t.Errorf("diff %s: %s, want %s", flags, got, want)
			}
		}
		if got, want := v.space(), "one 1028 136, two 904 0, three 908 0, "; got != want {
			t.Errorf("space in KiB: %s, want %s", got, want)
		}
		v.keeps(mib + 8<<10)

		v.refused("volume snapshot create VOL --name one", "snapshot snapped@one already exists")
		v.refused("volume snapshot create VOL,nothing --name x", `there is no volume "nothing"`)
		v.refused("volume snapshot delete VOL@nothing", "there is no snapshot snapped@nothing")
		r.unexport(v.volume)
		v.refused("volume delete VOL", "has snapshots (3)", "--with-snapshots")
		v.run("volume delete VOL --with-snapshots")
		v.run("volume undelete VOL")

		v.run("volume snapshot delete VOL@one")
		v.keeps(mib + 8<<10 - 136<<10)
		v.run("volume snapshot delete VOL@three")
		v.exported("two", two)
		v.run("volume snapshot delete VOL@two")
		v.keeps(0)
		v.endsWithSchedule()
	})
}

// endsWithSchedule deletes a volume that has a schedule and a scheduled snapshot.
func (v *snapped) endsWithSchedule() {
	t, r := v.t, v.rack
	says(t, v.run("volume snapshot schedule VOL --every 1d --keep 7d,4w"), "snapped", "1d", "7d,4w")
	r.await("the schedule takes a snapshot", func() bool { return strings.HasPrefix(v.space(), "auto-") })
	v.run("volume delete VOL --with-snapshots --now")
	if out := v.run("volume snapshot schedule") + v.run("volume snapshot list"); strings.Contains(out, v.volume) {
		t.Errorf("the volume is gone: %s", out)
	}
}

// TestRetention: no command deletes a snapshot under a stalled export, and a second schedule deletes none without being
// allowed to.
func TestRetention(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		r.CreateVolume("demo", 16*mib)
		want := transcript.Pattern("held", 0, 2*mib)
		must(t, os.WriteFile(r.script.Dir+"/disk.raw", want, 0o600))
		r.run("volume create held --from $DIR/disk.raw")
		r.run("volume snapshot create held --name slow")
		out, in := io.Pipe()
		defer out.Close()
		export := r.background(t.Context(), in, "volume export held@slow -")
		_, err := io.ReadFull(out, make([]byte, 1))
		must(t, err)
		r.refused("volume snapshot delete held@slow", "held by an export", "ashlar volume snapshot delete held@slow --force")
		r.refused("volume delete held --with-snapshots", "held@slow is held by an export")
		rest, err := io.ReadAll(out)
		must(t, err)
		must(t, <-export)
		if !bytes.Equal(rest, want[1:]) {
			t.Error("the export has other bytes")
		}
		r.run("volume snapshot delete held@slow")

		says(t, r.run("volume snapshot schedule held,demo --every 1w --keep 4w"), "7d")
		r.script.Must("wait ashlar volume snapshot list | grep held@auto-")
		const monthly = "volume snapshot schedule held --every 1mo --at 02:30 --time-zone America/Los_Angeles --keep 1"
		r.refused(monthly, "would delete", "held@auto-", "--delete-snapshots")
		says(t, r.run(monthly+" --delete-snapshots"), "1mo at 02:30 America/Los_Angeles")
	})
}

// TestExportOutlivesItsSnapshot: an export that has lost its hold fails. It does not continue with zeroes.
func TestExportOutlivesItsSnapshot(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		want := transcript.Pattern("v", 0, 48*mib) // more than an export reads ahead
		must(t, os.WriteFile(r.script.Dir+"/disk.raw", want, 0o600))
		r.run("volume create v --from $DIR/disk.raw")
		r.run("volume snapshot create v --name s")

		out, in := io.Pipe()
		defer out.Close()
		export := r.background(t.Context(), in, "volume export v@s -")
		_, err := io.ReadFull(out, make([]byte, 1))
		must(t, err)
		r.run("volume snapshot delete v@s --force")

		rest, _ := io.ReadAll(out) // the export has the error
		if !bytes.HasPrefix(want[1:], rest) {
			t.Error("the export has other bytes")
		}
		if <-export == nil {
			t.Error("the export has succeeded")
		}
	})
}
