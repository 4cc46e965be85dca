package daemon

import (
	"bytes"
	"cmp"
	"context"
	"debug/elf"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/gateway"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// checkHandoverFlag makes a gateway print a checkReport instead of running.
const checkHandoverFlag = "check-handover"

// checkTimeout limits the run of the installed binary with checkHandoverFlag. Tests shorten it.
var checkTimeout = 10 * time.Second

// checkOutputMax limits the output of a check that is kept, and reasonMax the length of a reason, in bytes.
const checkOutputMax, reasonMax = 64 << 10, 1 << 10

// checkReport is the output of checkHandoverFlag. Other releases read it, so fields may only be added.
type checkReport struct {
	Version string `json:"version"`
	// Formats and Level are those of gateway.Successor.
	Formats []uint32    `json:"formats"`
	Level   level.Level `json:"level"`
	// Fixed is the result of GatewayConfig.fixed.
	Fixed map[string]string `json:"fixed"`
}

// fixed returns the keys that a handover cannot change, because the sockets and the registration stay.
func (c *GatewayConfig) fixed() map[string]string {
	return map[string]string{
		"name": c.Name, "portals": strings.Join(c.Portals, ","), "advertise": strings.Join(c.Advertise, ","), "admin-listen": c.AdminListen,
		"announce": strconv.FormatBool(c.Announced()),
	}
}

// checkFixed returns an error if a key differs between two results of GatewayConfig.fixed.
func checkFixed(was, now map[string]string) error {
	for _, key := range slices.Sorted(maps.Keys(was)) {
		if value, ok := now[key]; ok && value != was[key] {
			return fmt.Errorf("key %q has changed from %q to %q: change it back, or restart the gateway", key, was[key], value)
		}
	}
	return nil
}

// printCheck prints the checkReport of this build, if it could start with cfg.
func printCheck(w io.Writer, cfg *GatewayConfig) error {
	if _, err := trust.Open(cfg.IdentityDir, trust.Gateway, nil); err != nil {
		return err
	}
	s := gateway.AsSuccessor()
	return json.NewEncoder(w).Encode(checkReport{Version: Version, Formats: s.Formats, Level: s.Level, Fixed: cfg.fixed()})
}

// installedPath returns the path of the binary to hand over to. Call it at startup, before a package replaces the file.
func installedPath() string {
	if path := os.Getenv(InstalledBinaryEnv); path != "" {
		return path
	}
	// Unlike os.Executable, the first argument still names a symbolic link, which an installation may redirect.
	if path, err := exec.LookPath(os.Args[0]); err == nil && !strings.HasPrefix(path, "/proc/") {
		named, err := os.Stat(path)
		running, _ := os.Stat(runningBinary)
		if path, absErr := filepath.Abs(path); err == nil && absErr == nil && os.SameFile(named, running) {
			return path
		}
	}
	path, _ := os.Executable() // if it is empty, a handover is refused
	return path
}

// runningBinary names the file that the process runs, even after it was deleted.
const runningBinary = "/proc/self/exe"

// installedBinary is an open binary. The check and the exec use the same file, even if its path gets another one.
type installedBinary struct {
	file   *os.File
	opened os.FileInfo
}

func openInstalled(path string) (*installedBinary, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a FIFO would block
	if err != nil {
		return nil, fmt.Errorf("cannot open the installed binary: %w: install the package again", err)
	}
	info, err := f.Stat()
	if err == nil {
		err = checkProgram(f, info)
	}
	if err != nil {
		_ = f.Close()
		return nil, fmt.Errorf("%s is not a complete program (%w): install the package again", path, err)
	}
	_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_WILLNEED) // the check reads only the pages that it needs
	return &installedBinary{f, info}, nil
}

// checkProgram returns an error unless f is an ELF file with all its segments. A truncated one may pass the check and
// crash later, and the interpreter of a script could not open it after the exec.
func checkProgram(f *os.File, info os.FileInfo) error {
	if !info.Mode().IsRegular() {
		return errors.New("not a regular file")
	}
	program, err := elf.NewFile(f)
	if err != nil {
		return fmt.Errorf("not an ELF file, or truncated: %w", err)
	}
	for _, p := range program.Progs {
		if p.Off+p.Filesz > uint64(info.Size()) {
			return errors.New("truncated")
		}
	}
	return nil
}

// unchanged returns an error if the file was overwritten in place since it was opened.
func (b *installedBinary) unchanged() error {
	now, err := b.file.Stat()
	if err == nil && (now.Size() != b.opened.Size() || !now.ModTime().Equal(b.opened.ModTime())) {
		err = fmt.Errorf("%s has changed since its check: try again when the installation is complete", b.file.Name())
	}
	return err
}

// check runs the binary with the arguments of this process and checkHandoverFlag.
func (b *installedBinary) check(ctx context.Context) (report checkReport, err error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	const firstExtraFile = 3
	var stdout, stderr headBuffer
	cmd := exec.CommandContext(ctx, descriptorPath(firstExtraFile))
	cmd.Args = append(slices.Clone(os.Args), "--"+checkHandoverFlag)
	cmd.ExtraFiles = []*os.File{b.file}
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	cmd.WaitDelay = time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	runtime.LockOSThread() // the child is killed when this thread ends
	defer runtime.UnlockOSThread()
	err = cmd.Run()
	name := b.file.Name()
	said := strings.TrimPrefix(strings.Join(strings.Fields(string(stderr.head)), " "), "ashlar: ")
	switch {
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return report, fmt.Errorf("%s did not finish --%s within %v: try again, or install the package again", name, checkHandoverFlag, checkTimeout)
	case ctx.Err() != nil:
		return report, errStopping
	case cmd.Process == nil:
		return report, fmt.Errorf("cannot run %s: %w: install the package again", name, cmp.Or(errors.Unwrap(err), err))
	case err != nil && strings.Contains(said, "--"+checkHandoverFlag): // an unknown flag
		return report, fmt.Errorf("%s is a release without handover, or another program: restart the gateway to run it", name)
	case err != nil:
		return report, fmt.Errorf("%s --%s failed (%w): %s", name, checkHandoverFlag, err, cmp.Or(said, "install the package again"))
	case json.Unmarshal(bytes.TrimSpace(stdout.head), &report) != nil || report.Version == "":
		return report, fmt.Errorf("%s is not ashlar: install the package again", name)
	}
	return report, nil
}

// headBuffer keeps the first checkOutputMax bytes that are written to it.
type headBuffer struct{ head []byte }

func (b *headBuffer) Write(p []byte) (int, error) {
	b.head = append(b.head, p[:min(len(p), checkOutputMax-len(b.head))]...)
	return len(p), nil
}
