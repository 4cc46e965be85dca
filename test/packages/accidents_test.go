//go:build e2e

package packages

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

const (
	// oldRelease is the commit of the previous release.
	oldRelease = "a51288fb"
	iscsiPort  = "3260"
	// verifyMax only guards against a hang.
	verifyMax = 10 * time.Minute
)

// TestAccidentsAfterUpgrade upgrades a cluster with encrypted disks from the previous release. It then has to recover without a command from
// a power cut after which one portal network stays down, from the shutdown of two file systems, and from two disks that swap machines.
// A host outside the VM writes and verifies throughout. guest/accidents.sh has the steps.
func TestAccidentsAfterUpgrade(t *testing.T) {
	testenv.Need(t, testenv.Root)
	c := &upgradedCluster{machine: machine{t: t, dir: t.TempDir()}, portalPort: freePort(t)}
	c.share = cmp.Or(os.Getenv("E2E_PACKAGES"), c.file("share"))
	if os.Getenv("E2E_PACKAGES") == "" {
		c.buildPackages()
	}
	for _, serial := range []string{"ONE", "TWO", "THREE"} {
		e2e.Tool(t, e2e.ToolMax, "truncate", "-s", "8G", c.file(serial))
	}
	c.boot("upgrade", []string{"ONE", "TWO", "THREE"})
	c.bootWithoutLink("network-down", []string{"ONE", "TWO", "THREE"})
	c.boot("swapped", []string{"THREE", "TWO", "ONE"})
}

// upgradedCluster is the VM of guest/accidents.sh, and its host.
type upgradedCluster struct {
	machine
	// portalPort is the port of 127.0.0.1 that leads to the first portal.
	portalPort string
	load       *load.Load
	// stopLoad ends the load, and waits for it.
	stopLoad func()
}

// buildPackages puts the packages of the old release and of the working tree into the share.
func (c *upgradedCluster) buildPackages() {
	top, err := filepath.Abs("../..")
	e2e.Must(c.t, err)
	source := c.t.TempDir()
	e2e.Tool(c.t, e2e.ToolMax, "git", "-C", top, "archive", "--output", c.file("old.tar"), oldRelease)
	e2e.Tool(c.t, e2e.ToolMax, "tar", "-xf", c.file("old.tar"), "-C", source)
	e2e.Tool(c.t, packageMax, "make", "-C", source, "package", "ARCH=amd64", "DIST="+filepath.Join(c.share, "old"),
		"TOOLS="+filepath.Join(top, "bin", "tools"), "MAINTAINER=Test <test@example.com>")
	e2e.Tool(c.t, packageMax, "make", "-C", top, "package", "ARCH=amd64", "DIST="+filepath.Join(c.share, "new"))
}

// boot runs a step of the guest's script, with the drives in that order and further options of run.sh.
func (c *upgradedCluster) boot(step string, serials []string, options ...string) {
	options = slices.Concat(options, []string{"--aes", "--forward", c.portalPort, iscsiPort, "--link", c.file("eth1-" + step), c.file("no-peer")})
	for _, serial := range serials {
		options = append(options, "--drive", c.file(serial))
	}
	c.runScript("accidents.sh", step, options, c.do)
}

// bootWithoutLink is boot, but eth1 has no link from the start.
func (c *upgradedCluster) bootWithoutLink(step string, serials []string) {
	ctx, cancel := context.WithCancel(c.t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() {
		for c.setLink(false) != nil { // until QEMU serves its monitor
			select {
			case <-ctx.Done():
				return
			case <-time.After(100 * time.Millisecond):
			}
		}
		err := c.monitor("cont", arguments{})
		if err != nil {
			c.t.Errorf("cannot start the VM: %v", err)
		}
	})
	c.boot(step, serials, "--paused")
}

func (c *upgradedCluster) setLink(up bool) error {
	return c.monitor("set_link", arguments{"name": "eth1", "up": up})
}

func (c *upgradedCluster) do(ctx context.Context, request string, args []string) error {
	switch request {
	case "attach":
		c.attach(args[0], args[1])
		return nil
	case "verify":
		return c.verify(ctx, strings.Join(args, " "))
	case "connect":
		return c.setLink(true)
	}
	return fmt.Errorf("unknown request %q", request)
}

// attach starts the host. Its load is light, because the emulated CPU runs the whole cluster.
func (c *upgradedCluster) attach(target, name string) {
	client := load.NewClient(initiator.Config{Target: target, Name: name}, "127.0.0.1:"+c.portalPort)
	client.SetTimeout(verifyMax)
	c.load = load.New(client, load.Config{Blocks: 2 << 20 / load.BlockLen, Depth: 1, MaxBlocks: 16, ReadPct: 30, Seed: 1, Pause: time.Second / 2})
	c.startLoad()
	c.t.Cleanup(func() { c.stopLoad() })
}

func (c *upgradedCluster) startLoad() {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		c.load.RunUntilCut(ctx)
		close(done)
	}()
	c.stopLoad = func() {
		cancel()
		<-done
	}
}

// verify waits for further I/O and reads the host's whole region. It fails if the host has seen a SCSI error or wrong data since the
// last call. The load continues.
func (c *upgradedCluster) verify(ctx context.Context, after string) error {
	ctx, cancel := context.WithTimeout(ctx, verifyMax)
	defer cancel()
	err := c.awaitIO(ctx)
	if err != nil {
		return err
	}
	c.stopLoad()
	err = c.load.Verify(ctx)
	if err != nil {
		return err
	}
	r := c.load.Report()
	c.t.Logf("after %s: %s", after, &r)
	if r.Writes == 0 || len(r.Errors) > 0 || len(r.Violations) > 0 {
		return fmt.Errorf("%d writes, errors %q, wrong data %q", r.Writes, r.Errors, r.Violations)
	}
	c.startLoad()
	return c.awaitIO(ctx) // so that the next fault meets a host that is logged in
}

// awaitIO waits until the host has completed further operations.
func (c *upgradedCluster) awaitIO(ctx context.Context) error {
	const operations = 10
	want := c.load.Done() + operations
	for c.load.Done() < want {
		select {
		case <-ctx.Done():
			return fmt.Errorf("the host's I/O does not run: %w", ctx.Err())
		case <-time.After(100 * time.Millisecond):
		}
	}
	return nil
}
