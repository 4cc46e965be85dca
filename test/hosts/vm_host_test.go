//go:build e2e

package hosts

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// TestVMHost runs "ashlar host" with the real open-iscsi and multipath-tools in their default configuration: missing
// daemons, existing data, killed commands, resizing, new and lost gateways, a revoked binding, a container,
// the records of release 0.3.0 beside other storage, and a reboot.
func TestVMHost(t *testing.T) {
	cl := e2e.StartCluster(t, cluster.Options{Gateways: 3})
	for volume, size := range map[string]string{"a": "64M", "b": "64M", "c": "320M"} {
		e2e.Admin(t, cl, "volume", "create", volume, "--size", size)
	}
	share := t.TempDir()
	done := 0
	program, err := os.ReadFile(e2e.Binary(t))
	e2e.Must(t, errors.Join(err, os.WriteFile(filepath.Join(share, "ashlar"), program, 0o755)))
	acknowledge := func() error { return os.WriteFile(filepath.Join(share, "done"), fmt.Append(nil, done), 0o644) }
	e2e.Must(t, acknowledge())
	serve := func(line string) {
		t.Log(line)
		if request, ok := strings.CutPrefix(line, "@@@ "); ok {
			done++
			if err := errors.Join(serveGuest(t, cl, strings.Fields(request)), acknowledge()); err != nil {
				t.Errorf("%s: %v", request, err)
			}
		}
	}
	options := []string{"--share", share, "--disk", filepath.Join(t.TempDir(), "root.qcow2")}
	for _, steps := range []string{"missing basic content killed resize gateways fenced forced container upgrade before_reboot", "rebooted"} {
		e2e.BootVM(t, 3*e2e.VMMax, options, serve, "host.sh", append([]string{cl.Meta[0]}, strings.Fields(steps)...)...)
	}
}

// serveGuest does what guest/host.sh asks for.
func serveGuest(t *testing.T, cl *cluster.Cluster, request []string) (err error) {
	verb, args := request[0], request[1:]
	if verb == "admin" { // a gateway can be removed only once it counts as down
		for end := time.Now().Add(time.Minute); ; time.Sleep(time.Second) {
			if _, err = cl.Admin(t.Context(), args...); err == nil || args[0] != "gateway" || time.Now().After(end) {
				return err
			}
		}
	}
	for _, role := range args {
		if verb == "kill" {
			err = errors.Join(err, cl.Kill(role))
		} else {
			err = errors.Join(err, cl.StartRole(t.Context(), role))
		}
	}
	return err
}
