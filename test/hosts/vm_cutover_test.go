//go:build e2e

package hosts

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// TestVMCutOver: a Linux host with dm-multipath and ext4 changes from a LUN of tgt to a volume that is still being filled from it.
// That takes less than a minute, and the WWID and the fstab stay the same.
func TestVMCutOver(t *testing.T) {
	testenv.Need(t, "tgtd", testenv.Root)
	cl := e2e.StartCluster(t, cluster.Options{Gateways: 2, Env: slowFills.Env})
	tgt, err := cluster.StartTGT(t.Context(), cluster.TGTOptions{Dir: t.TempDir(), Size: 256 * e2e.MiB, Thick: true})
	e2e.Must(t, err)
	t.Cleanup(func() { e2e.Must(t, tgt.Stop()) })
	// LUN 1 has the WWID of the guest's neighbour.
	for _, args := range []string{"--op delete --lun 1", "--op new --lun 3 -b " + tgt.Image} {
		_, err := tgt.Admin(t.Context(), strings.Fields("--mode logicalunit --tid 1 "+args)...)
		e2e.Must(t, err)
	}
	tgt.LUN = 3
	ashlar(t, cl, "target create prod --host iqn.2026-11.dev.ashlar.test:vm --no-chap")

	share := t.TempDir()
	var began time.Time
	step := func(line string) {
		switch strings.TrimSpace(line) {
		case "step: stop":
			began = time.Now()
		case "step: create":
			ashlar(t, cl, "volume create db --keep-identity --from "+tgt.URL())
			ashlar(t, cl, "target map prod db --lun 3")
			e2e.Must(t, os.WriteFile(share+"/new", []byte(ashlar(t, cl, "target script prod --system linux")), 0o600))
			e2e.Must(t, os.Rename(share+"/new", share+"/attach.sh"))
		case "step: mounted":
			took := e2e.Elapsed(began)
			t.Logf("the cut-over took %v", took.Round(time.Second/10))
			if took > time.Minute {
				t.Error("that is more than a minute")
			}
		}
	}
	e2e.Says(t, e2e.BootVM(t, e2e.VMMax, []string{"--share", share}, step, "cutover.sh", tgt.Portal, tgt.Target), "step: mounted")
	e2e.Says(t, ashlar(t, cl, "volume fill db"), "running")
}
