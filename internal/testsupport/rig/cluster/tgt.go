package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
)

// TGT is Debian's tgtd with one file-backed logical unit: the reference target of the tests and the baseline of the
// benchmarks.
type TGT struct {
	Portal string
	Target string
	LUN    uint16
	PID    int
	// Image is the file behind the logical unit.
	Image string

	opt     TGTOptions
	control int
	process *os.Process
	exit    chan struct{}
}

// TGTOptions configures the storage and authentication of tgtd.
type TGTOptions struct {
	Dir  string
	Size int64
	// WriteThrough turns the write cache off: tgtd calls fdatasync after each write, as a target must that
	// reports no volatile cache. Otherwise a write is done when it is in the page cache.
	WriteThrough bool
	// CHAPUser and CHAPSecret, when not empty, are required of initiators.
	CHAPUser, CHAPSecret string
	// MutualUser and MutualSecret, when not empty, authenticate the target.
	MutualUser, MutualSecret string
	// BlockSize is the size of a logical block; 0 means 512 bytes.
	BlockSize int
	// Thick turns thin provisioning off.
	Thick bool
}

// StartTGT starts tgtd in the foreground mode with a control port of its own.
func StartTGT(ctx context.Context, opt TGTOptions) (*TGT, error) {
	port, err := freeport.Find(1)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(opt.Dir, 0o750); err != nil {
		return nil, err
	}
	img := filepath.Join(opt.Dir, "tgt.img")
	f, err := os.OpenFile(img, os.O_CREATE|os.O_RDWR, 0o640)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(f.Truncate(opt.Size), f.Close(), os.MkdirAll("/var/run/tgtd", 0o755)); err != nil {
		return nil, err
	}
	t := &TGT{
		Portal: fmt.Sprintf("127.0.0.1:%d", port), Target: "iqn.2026-11.dev.ashlar.test:tgt", LUN: 1, Image: img,
		opt: opt, control: port,
	}
	if err := t.Start(ctx); err != nil {
		return nil, err
	}
	return t, nil
}

// Start starts tgtd again after Stop, at the same address and with the same file. It has lost all reservations.
func (t *TGT) Start(ctx context.Context) error {
	log, err := os.OpenFile(filepath.Join(t.opt.Dir, "tgtd.log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o640)
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }()
	cmd := exec.Command("tgtd", "-f", "-C", strconv.Itoa(t.control), "--iscsi", "portal="+t.Portal) //nolint:noctx // stopped by Stop
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return err
	}
	exit := make(chan struct{})
	t.PID, t.process, t.exit = cmd.Process.Pid, cmd.Process, exit
	go func() { defer close(exit); _ = cmd.Wait() }()
	if err := t.configure(ctx); err != nil {
		return errors.Join(err, t.Stop())
	}
	return nil
}

// configure makes the target through tgtadm.
func (t *TGT) configure(ctx context.Context) error {
	if err := AwaitPort(ctx, t.Portal, 10*time.Second); err != nil {
		return err
	}
	opt := t.opt
	steps := [][]string{
		{"--mode", "target", "--op", "new", "--tid", "1", "-T", t.Target},
		{"--mode", "logicalunit", "--op", "new", "--tid", "1", "--lun", "1", "-b", t.Image, "--blocksize", strconv.Itoa(cmp.Or(opt.BlockSize, 512))},
	}
	if !opt.Thick {
		steps = append(steps, []string{"--mode", "logicalunit", "--op", "update", "--tid", "1", "--lun", "1", "--params", "thin_provisioning=1"})
	}
	if opt.WriteThrough {
		steps = append(steps, []string{
			"--mode", "logicalunit", "--op", "update", "--tid", "1", "--lun", "1", "--params",
			"mode_page=8:0:18:0x10:0:0xff:0xff:0:0:0xff:0xff:0xff:0xff:0x80:0x14:0:0:0:0:0:0",
		})
	}
	if opt.CHAPUser != "" {
		steps = append(steps,
			[]string{"--mode", "account", "--op", "new", "--user", opt.CHAPUser, "--password", opt.CHAPSecret},
			[]string{"--mode", "account", "--op", "bind", "--tid", "1", "--user", opt.CHAPUser})
	}
	if opt.MutualUser != "" {
		steps = append(steps,
			[]string{"--mode", "account", "--op", "new", "--user", opt.MutualUser, "--password", opt.MutualSecret},
			[]string{"--mode", "account", "--op", "bind", "--tid", "1", "--user", opt.MutualUser, "--outgoing"})
	}
	steps = append(steps, []string{"--mode", "target", "--op", "bind", "--tid", "1", "-I", "ALL"})
	for _, args := range steps {
		if _, err := t.Admin(ctx, args...); err != nil {
			return err
		}
	}
	return nil
}

// Admin runs tgtadm for this tgtd, and returns its output. The target has the id 1.
func (t *TGT) Admin(ctx context.Context, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	args = append([]string{"-C", strconv.Itoa(t.control), "--lld", "iscsi"}, args...)
	out, err := exec.CommandContext(ctx, "tgtadm", args...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("tgtadm %v: %w\n%s", args, err, out)
	}
	return string(out), nil
}

// URL is the logical unit.
func (t *TGT) URL() string { return fmt.Sprintf("iscsi://%s/%s/%d", t.Portal, t.Target, t.LUN) }

// Stop kills tgtd, which ignores SIGTERM while it has a target.
func (t *TGT) Stop() error {
	_ = t.process.Kill()
	select {
	case <-t.exit:
		return nil
	case <-time.After(stopMax):
		return fmt.Errorf("tgtd (pid %d) still runs after %v", t.PID, stopMax)
	}
}
