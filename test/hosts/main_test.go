//go:build e2e

package hosts

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// common is the cluster that the host and VM tests share; it is started by the first test that needs it.
var common struct {
	once sync.Once
	cl   *cluster.Cluster
	tgt  *cluster.TGT
	err  error
	dir  string
}

func TestMain(m *testing.M) {
	e2e.SelectSmoke(
		"TestHostDiscovery", "TestHostInquiry", // libiscsi
		"TestHostConvert", "TestHostPatterns", "TestHostThin", // QEMU
		"TestHandoverState",
		"TestVM", // Linux
	)
	code := e2e.RunSuite(m)
	if err := stopCommon(); err != nil {
		fmt.Fprintln(os.Stderr, "e2e: stopping the shared cluster:", err)
		code = 1
	}
	os.Exit(code)
}

// stopCommon ends the shared cluster; that it stops cleanly is part of the tests.
func stopCommon() error {
	var err error
	if common.cl != nil {
		err = common.cl.Stop()
	}
	if common.tgt != nil {
		err = errors.Join(err, common.tgt.Stop())
	}
	if common.dir != "" && os.Getenv("E2E_KEEP") == "" {
		err = errors.Join(err, os.RemoveAll(common.dir))
	}
	return err
}

// shared starts the shared cluster, or the oracle.
func shared(t *testing.T) *cluster.Cluster {
	t.Helper()
	common.once.Do(func() {
		common.dir, common.err = os.MkdirTemp("", "ashlar-e2e-")
		if common.err != nil {
			return
		}
		switch os.Getenv("E2E_ORACLE") {
		case "":
			opt := cluster.Options{Binary: e2e.Binary(t), Dir: filepath.Join(common.dir, "data")}
			common.cl, common.err = cluster.Start(context.Background(), opt)
		case "tgt":
			common.tgt, common.err = cluster.StartTGT(context.Background(), cluster.TGTOptions{
				Dir: common.dir, Size: 1 << 30, WriteThrough: true,
			})
		default:
			common.err = errors.New("E2E_ORACLE: only tgt is known")
		}
	})
	if common.err != nil {
		t.Fatal(common.err)
	}
	return common.cl
}

// newUnit gives a test a logical unit of at least size bytes that no other test uses. With an oracle it is the
// same unit every time.
func newUnit(t *testing.T, size string, allow ...string) e2e.Unit {
	t.Helper()
	if p := os.Getenv("E2E_PORTAL"); p != "" {
		lun, err := strconv.ParseUint(os.Getenv("E2E_LUN"), 10, 16)
		if err != nil {
			t.Fatalf("E2E_LUN: %v", err)
		}
		return e2e.Unit{Portal: p, Target: os.Getenv("E2E_TARGET"), LUN: uint16(lun)}
	}
	cl := shared(t)
	if cl == nil {
		return e2e.Unit{Portal: common.tgt.Portal, Target: common.tgt.Target, LUN: common.tgt.LUN}
	}
	return e2e.CreateUnit(t, cl, size, allow...)
}
