//go:build e2e

package e2e

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/scripts/e2e/cluster"
	"github.com/ashlar-storage/ashlar/scripts/e2e/initiator"
)

// snapped is a volume with a copy of its bytes.
type snapped struct {
	t *testing.T
	unit
	s    *initiator.Session
	want []byte
}

func (v *snapped) run(line string) string {
	v.t.Helper()
	return admin(v.t, v.cl, strings.Fields(strings.ReplaceAll(line, "VOL", v.volume))...)
}

func (v *snapped) decode(line string, to any) {
	v.t.Helper()
	must(v.t, json.Unmarshal([]byte(v.run(line+" -o json")), to))
}

func (v *snapped) refused(line string, texts ...string) {
	v.t.Helper()
	out, err := v.cl.Admin(v.t.Context(), strings.Fields(strings.ReplaceAll(line, "VOL", v.volume))...)
	if err == nil {
		v.t.Fatalf("%s is not refused: %s", line, out)
	}
	says(v.t, err.Error(), texts...)
}

func (v *snapped) write(at, n int) {
	v.t.Helper()
	_, _ = rand.Read(v.want[at : at+n])
	must(v.t, again(func() error { return v.s.Write(v.t.Context(), uint64(at/512), 512, v.want[at:at+n]) }))
}

// take takes a snapshot and returns its bytes.
func (v *snapped) take(name string) []byte {
	v.run("volume snapshot create VOL --name " + name)
	return slices.Clone(v.want)
}

// exported compares a snapshot with its bytes, in a file and in a stream. It returns the disk space of the file.
func (v *snapped) exported(name string, want []byte) int64 {
	v.t.Helper()
	file := filepath.Join(v.t.TempDir(), "disk.raw")
	v.run("volume export VOL@" + name + " " + file)
	got, err := os.ReadFile(file)
	must(v.t, err)
	if !bytes.Equal(got, want) || v.run("volume export VOL@"+name+" -") != string(want) {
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
	eventually(v.t, fmt.Sprint("snapshots hold ", n, " bytes"), func() bool {
		var o struct {
			Bytes int `json:"snapshot_bytes"`
		}
		v.decode("volume show VOL", &o)
		return o.Bytes == n
	})
}

// TestSnapshots goes through the life of snapshots, as an administrator and a host see it. The volume is striped, grows, and ends within a block.
func TestSnapshots(t *testing.T) {
	const mib, size, grown = 1 << 20, 10<<20 + 512, 40 << 20
	cl := startCluster(t, cluster.Options{Volume: "demo=16MiB", Env: []string{"ASHLAR_TRASH_KEEP=1h"}})
	v := &snapped{t: t, unit: unit{portal: cl.Portals[0], target: "iqn.2026-12.dev.ashlar.test:snapped", volume: "snapped", cl: cl}, want: make([]byte, size)}
	v.run(fmt.Sprint("volume create VOL --chunk-size 1M --stripe-unit 64K --stripe-count 4 --size ", size))
	v.run("target create " + v.target)
	v.run("target map " + v.target + " --lun 0 --volume VOL")
	v.run("target allow " + v.target + " --initiator *")
	var err error
	v.s, _, err = at(t, v.portal, v.target, "iqn.2026-12.dev.ashlar.test:host", 0)
	must(t, err)
	defer v.s.Close()

	v.write(0, mib)
	v.write(size-512, 512)
	one := v.take("one")
	v.write(60<<10, 8<<10)
	v.write(5*mib+512, 512)
	clear(v.want[256<<10 : 384<<10])
	must(t, v.s.Unmap(t.Context(), 256<<10/512, 128<<10/512))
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

	if _, err := command(t, v.s, 0, nil, 0x48, 0x02); !refusedWith(err, 0x05, 0x2C, 0x00) {
		t.Errorf("SANITIZE: %v, want 05/2C/00", err)
	}
	v.refused("volume snapshot create VOL --name one", "snapshot snapped@one already exists")
	v.refused("volume snapshot create VOL,nothing --name x", `there is no volume "nothing"`)
	v.refused("volume snapshot delete VOL@nothing", "there is no snapshot snapped@nothing")
	v.run("target unmap " + v.target + " --lun 0")
	v.refused("volume delete VOL", "has snapshots (3)", "--with-snapshots")
	v.run("volume delete VOL --with-snapshots")
	v.run("volume undelete VOL")

	v.run("volume snapshot delete VOL@one")
	v.keeps(mib + 8<<10 - 136<<10)
	v.run("volume snapshot delete VOL@three")
	v.exported("two", two)
	v.run("volume snapshot delete VOL@two")
	v.keeps(0)

	says(t, v.run("volume snapshot schedule VOL --every 1d --keep 7d,4w"), "snapped", "1d", "7d,4w")
	eventually(t, "the schedule takes a snapshot", func() bool { return strings.HasPrefix(v.space(), "auto-") })
	v.run("volume delete VOL --with-snapshots --now")
	if out := v.run("volume snapshot schedule") + v.run("volume snapshot list"); strings.Contains(out, v.volume) {
		t.Errorf("the volume is gone: %s", out)
	}
}

// TestVMSnapshot takes a snapshot while a Linux host writes files. Its copy mounts, is clean, and has each file that was synced before the command.
func TestVMSnapshot(t *testing.T) {
	long(t)
	t.Parallel() // most of it is waiting
	const synced = 20
	cl := startCluster(t, cluster.Options{Volume: "demo=16MiB"})
	u := createUnit(t, cl, "128MiB")
	file, copied := filepath.Join(t.TempDir(), "disk.raw"), u.target+"-copy"
	var wg sync.WaitGroup
	defer wg.Wait()
	out := guestWith(t, func(line string) {
		if strings.HasSuffix(line, fmt.Sprint("synced ", synced)) {
			wg.Go(func() {
				for _, line := range []string{
					"volume snapshot create " + u.volume + " --name busy", "volume export " + u.volume + "@busy " + file,
					"volume create copy --size 128MiB", "target create " + copied, "target map " + copied + " --lun 0 --volume copy",
					"target allow " + copied + " --initiator *",
				} {
					if _, err := cl.Admin(t.Context(), strings.Fields(line)...); err != nil {
						t.Error(err)
					}
				}
				out, err := try(t, toolMax, "qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", file, "iscsi://"+u.portal+"/"+copied+"/0")
				if err == nil {
					_, err = cl.Admin(t.Context(), "target", "map", u.target, "--lun", "1", "--volume", "copy")
				}
				if err != nil {
					t.Error(err, out)
				}
			})
		}
	}, "snapshot.sh", u.portal, u.target, fmt.Sprint(synced))
	says(t, out, fmt.Sprint("file", synced, ": OK"), "the copy is clean")
	t.Log(lastLine(out[:strings.LastIndex(out, "the copy is clean")]))
}
