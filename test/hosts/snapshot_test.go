//go:build e2e

package hosts

import (
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// TestVMSnapshot takes a snapshot while a Linux host writes files. Its copy mounts, is clean, and has each file that was synced before the command.
func TestVMSnapshot(t *testing.T) {
	t.Parallel() // most of it is waiting
	const synced = 20
	cl := e2e.StartCluster(t, cluster.Options{Volume: "demo=16MiB"})
	u := e2e.CreateUnit(t, cl, "128MiB")
	file := filepath.Join(t.TempDir(), "disk.raw")
	copied := u.Target + "-copy"
	var wg sync.WaitGroup
	defer wg.Wait()
	out := guestWith(t, func(line string) {
		if strings.HasSuffix(line, fmt.Sprint("synced ", synced)) {
			wg.Go(func() {
				for _, line := range []string{
					"volume snapshot create " + u.Volume + " --name busy", "volume export " + u.Volume + "@busy " + file,
					"volume create copy --size 128MiB", "target create " + copied, "target map " + copied + " --lun 0 --volume copy",
					"target allow " + copied + " --initiator *",
				} {
					if _, err := cl.Admin(t.Context(), strings.Fields(line)...); err != nil {
						t.Error(err)
					}
				}
				out, err := e2e.Try(t, e2e.ToolMax, "qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", file, "iscsi://"+u.Portal+"/"+copied+"/0")
				if err == nil {
					_, err = cl.Admin(t.Context(), "target", "map", u.Target, "--lun", "1", "--volume", "copy")
				}
				if err != nil {
					t.Error(err, out)
				}
			})
		}
	}, "snapshot.sh", u.Portal, u.Target, fmt.Sprint(synced))
	e2e.Says(t, out, fmt.Sprint("file", synced, ": OK"), "the copy is clean")
	t.Log(lastLine(out[:strings.LastIndex(out, "the copy is clean")]))
}
