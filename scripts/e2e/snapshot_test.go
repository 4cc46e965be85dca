//go:build e2e

package e2e

import (
	"bytes"
	"crypto/rand"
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

// TestVMSnapshot takes a snapshot while a Linux host writes files. Its copy mounts, is clean, and has each file that was synced before the command.
func TestVMSnapshot(t *testing.T) {
	long(t)
	t.Parallel() // most of it is waiting
	const synced = 20
	cl := startCluster(t, cluster.Options{Volume: "demo=16MiB"})
	u := createUnit(t, cl, "128MiB")
	file := filepath.Join(t.TempDir(), "disk.raw")
	copied := u.target + "-copy"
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
