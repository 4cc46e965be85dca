package machine

import (
	"bytes"
	"cmp"
	"context"
	"debug/elf"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
	"github.com/ashlar-storage/ashlar/storage/level"
)

const (
	// runningFile is the running program, even if its path has another one now.
	runningFile = "/proc/self/exe"
	// checkFlag makes "ashlar machine run" print its abilities. It first checks the state on stdin, if there is one.
	checkFlag = "check-exec"
	// checkMax bounds one run of the installed binary.
	checkMax = 30 * time.Second
	// lookEvery is the interval at which the installed file is checked for a change. One that could not be used is run
	// again every retryEvery, because the cause may have been a lack of memory.
	lookEvery  = time.Second
	retryEvery = time.Minute
)

// build identifies a program. Two builds from uncommitted changes have the same version, but not the same ID.
type build struct {
	Version string `json:"version"`
	ID      string `json:"id"`
}

// ownBuild returns the build of the running program.
var ownBuild = sync.OnceValue(func() build {
	b := build{Version: daemon.Version}
	f, err := elf.Open(runningFile)
	if err != nil {
		return b
	}
	defer f.Close() //nolint:errcheck // only read from
	if s := f.Section(".note.go.buildid"); s != nil {
		const header = 16
		note, _ := s.Data() // the version is enough
		b.ID = string(bytes.TrimRight(note[min(header, len(note)):], "\x00"))
	}
	return b
})

// abilities is what a binary prints for checkFlag.
type abilities struct {
	Build build  `json:"build"`
	Level uint32 `json:"level"`
	// Formats are the formats of savedState that it reads and writes.
	Formats []int `json:"formats"`
}

func ownAbilities() abilities { return abilities{ownBuild(), uint32(level.Newest), stateFormats} }

// binary describes the installed file at one moment. It is never modified.
type binary struct {
	abilities
	file os.FileInfo
	// format is the newest state format that it shares with this program.
	format int
	// err says why the supervisor cannot re-execute itself into it.
	err error
}

// installation follows the file at the path from which the supervisor was started.
type installation struct {
	path string
	last atomic.Pointer[binary]
	// busy is held while the binary runs as a child, which an exec would leave behind.
	busy sync.Mutex
}

// startPath returns the path by which the program was started. A symbolic link in it is kept, because an upgrade may
// replace the link.
func startPath() string {
	path, err := exec.LookPath(os.Args[0])
	if err == nil {
		path, err = filepath.Abs(path)
	}
	if err != nil || !isRunning(path) {
		path, _ = os.Executable() // examine reports a path that is wrong
	}
	return path
}

// isRunning reports whether a path leads to the running program.
func isRunning(path string) bool {
	a, errA := os.Stat(path)
	b, errB := os.Stat(runningFile)
	return errA == nil && errB == nil && os.SameFile(a, b)
}

// unchanged reports whether the path still has the file that b describes.
func (in *installation) unchanged(b *binary) bool {
	now, err := os.Stat(in.path)
	return err == nil && b.file != nil && os.SameFile(now, b.file) && now.Size() == b.file.Size() && now.Mode() == b.file.Mode() &&
		now.ModTime().Equal(b.file.ModTime())
}

// follow examines the file whenever it changes, until ctx is done.
func (in *installation) follow(ctx context.Context) {
	var examined time.Time
	for pause := time.Duration(0); wait.Sleep(ctx, pause) == nil; pause = lookEvery {
		if b := in.last.Load(); b == nil || !in.unchanged(b) || b.err != nil && time.Since(examined) > retryEvery {
			in.examine(ctx)
			examined = time.Now()
		}
	}
}

// examine finds out what is installed now.
func (in *installation) examine(ctx context.Context) *binary {
	in.busy.Lock()
	defer in.busy.Unlock()
	b := &binary{}
	b.file, b.err = os.Stat(in.path)
	switch {
	case b.err != nil:
		b.err = fmt.Errorf("the installed binary is missing (%w): install the package again", b.err)
	case isRunning(in.path):
		b.abilities = ownAbilities()
	default:
		b.abilities, b.err = in.ask(ctx)
	}
	for _, f := range stateFormats {
		if slices.Contains(b.Formats, f) {
			b.format = max(b.format, f)
		}
	}
	if b.err == nil && b.format == 0 {
		b.err = fmt.Errorf("%s has version %s, which shares no state format with the running %s: install a release between the two, or %s",
			in.path, b.Build.Version, daemon.Version, restartRemedy)
	}
	if ctx.Err() == nil {
		in.last.Store(b)
	}
	return b
}

// restartRemedy is the way to a binary that the supervisor cannot re-execute itself into.
const restartRemedy = "run systemctl restart ashlar on one machine at a time"

// ask runs the binary for its abilities.
func (in *installation) ask(ctx context.Context) (a abilities, err error) {
	out, err := in.run(ctx, nil, "machine", "run", "--"+checkFlag)
	if err == nil && json.Unmarshal(out, &a) == nil && a.Build.Version != "" {
		return a, nil
	}
	return abilities{}, fmt.Errorf("%s cannot be run (%w): install the package again", in.path, cmp.Or(err, errNotAshlar))
}

var errNotAshlar = errors.New("its output is not that of ashlar")

// run runs the binary, and returns its output. The error has what it wrote to stderr.
func (in *installation) run(ctx context.Context, stdin []byte, args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, checkMax)
	defer cancel()
	stdout, stderr := &head{}, &head{}
	cmd := exec.CommandContext(ctx, in.path, args...)
	cmd.Env = environment()
	cmd.Stdin = bytes.NewReader(stdin)
	cmd.Stdout = stdout
	cmd.Stderr = stderr
	cmd.WaitDelay = time.Second
	err := cmd.Run()
	switch line, _, _ := strings.Cut(strings.TrimPrefix(string(stderr.bytes), "ashlar: "), "\n"); {
	case err == nil:
	case ctx.Err() != nil:
		err = fmt.Errorf("it did not finish within %v", checkMax)
	case line != "":
		err = errors.New(strings.ToValidUTF8(line[:min(len(line), reasonMax/2)], ""))
	}
	return stdout.bytes, err
}

// head keeps the first lineMax bytes that are written to it.
type head struct{ bytes []byte }

func (h *head) Write(p []byte) (int, error) {
	h.bytes = append(h.bytes, p[:min(len(p), lineMax-len(h.bytes))]...)
	return len(p), nil
}
