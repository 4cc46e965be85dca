package daemon

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// inChild says that a test runs in a process of its own, which alone makes the process's heap.
const inChild = "ASHLAR_TEST_CHILD"

// rerunInChild runs the test that calls it once more, in a process of its own, and returns what that prints.
func rerunInChild(t *testing.T, env ...string) (pid int, out string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(append(os.Environ(), inChild+"=1"), env...)
	b, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, b)
	}
	return cmd.Process.Pid, string(b)
}

// TestHugeHeap: what is allocated after useHugePages lies in huge pages, and the space for it costs no memory.
func TestHugeHeap(t *testing.T) {
	if os.Getenv(inChild) == "" {
		if !hugePagesAvailable() {
			t.Skip("there are no huge pages for the asking here")
		}
		rerunInChild(t)
		return
	}
	before := memory(t, "Rss")
	useHugePages()
	if grown := memory(t, "Rss") - before; grown > 4*heapPiece && !testenv.Race {
		t.Errorf("%d MiB of memory were taken at once", grown>>20)
	}
	const size = 64 << 20
	b := bytes.Repeat([]byte{1}, size)
	if got := memory(t, "AnonHugePages"); got < size*3/4 {
		t.Errorf("%d of %d MiB lie in huge pages", got>>20, size>>20)
	}
	if b[size-1] != 1 {
		t.Error("lost")
	}
}

// TestTouchAhead: a growing heap finds its pages present, and a heap at rest takes little more memory.
func TestTouchAhead(t *testing.T) {
	if os.Getenv(inChild) == "" {
		if !hugePagesAvailable() {
			t.Skip("there are no huge pages for the asking here")
		}
		rerunInChild(t, "GODEBUG="+KeepFreedGODEBUG(""))
		return
	}
	useHugePages()
	h := <-idleHugeHeap
	before := memory(t, "Rss")
	for range 10 {
		if _, err := h.touch(heapInUse()); err != nil {
			t.Skip("the kernel cannot fault in pages on request: ", err)
		}
	}
	if grown := memory(t, "Rss") - before; grown >= touchAheadMin && !testenv.Race {
		t.Errorf("a heap at rest took %d MiB", grown>>20)
	}
	var kept [][]byte
	absent := 0
	for round := range 32 { // the first one shows that the heap grows
		for range 32 {
			b := make([]byte, 64<<10)
			var present [16]byte
			_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)), uintptr(unsafe.Pointer(&present)))
			huge := slices.ContainsFunc(h.pieces, func(p uintptr) bool { return uintptr(unsafe.Pointer(&b[0]))-p < heapPiece })
			if errno == 0 && present[0]&1 == 0 && huge && round > 0 {
				absent++
			}
			b[0] = 1
			kept = append(kept, b)
		}
		if _, err := h.touch(heapInUse()); err != nil {
			t.Skip("the kernel cannot fault in pages on request: ", err)
		}
	}
	if absent > 0 {
		t.Errorf("%d of %d allocations met a page that was not present", absent, len(kept))
	}
}

// TestKeepFreed: the program begins anew once, as the same process, and keeps what else was set.
func TestKeepFreed(t *testing.T) {
	if os.Getenv(inChild) != "" {
		if err := KeepFreedMemory(); err != nil {
			t.Fatal(err)
		}
		fmt.Printf("%d %s\n", os.Getpid(), os.Getenv("GODEBUG"))
		return
	}
	for _, c := range []struct{ have, want string }{
		{"", "madvdontneed=0"},
		{"gctrace=0", "gctrace=0,madvdontneed=0"},
		{"madvdontneed=1", "madvdontneed=1"},
	} {
		pid, out := rerunInChild(t, "GODEBUG="+c.have)
		if want := fmt.Sprintf("%d %s\n", pid, c.want); !strings.HasPrefix(out, want) {
			t.Errorf("GODEBUG=%s: %q, want %q", c.have, out, want)
		}
	}
}

// memory returns a sum over the process's mappings, in bytes.
func memory(t *testing.T, name string) int {
	t.Helper()
	b, err := os.ReadFile("/proc/self/smaps_rollup")
	if err != nil {
		t.Fatal(err)
	}
	m := regexp.MustCompile(`(?m)^` + name + `: +(\d+) kB$`).FindSubmatch(b)
	if m == nil {
		t.Fatalf("no %s in\n%s", name, b)
	}
	n, err := strconv.Atoi(string(m[1]))
	if err != nil {
		t.Fatal(err)
	}
	return n << 10
}

// TestMonitorThread sees that the thread which is told to sleep longer is the one that looks around while a goroutine runs.
func TestMonitorThread(t *testing.T) {
	tid, err := monitorThread()
	if err != nil {
		t.Fatal(err)
	}
	const fewest = 5 // it looks after 20 µs at first, then every 10 ms
	before := sleeps(t, tid)
	runs := time.Now()
	for time.Since(runs) < 200*time.Millisecond {
	}
	if n := sleeps(t, tid) - before; n < fewest {
		t.Errorf("thread %d slept %d times in 200 ms, the monitor would have %d times and more", tid, n, fewest)
	}
	if err := relaxMonitor(); err != nil {
		t.Skip("not allowed here: ", err)
	}
	slack, err := os.ReadFile(fmt.Sprintf("/proc/%d/timerslack_ns", tid))
	if err != nil || strings.TrimSpace(string(slack)) != "2000000" {
		t.Errorf("the monitor's slack is %s ns, %v", slack, err)
	}
}

// sleeps returns how often a thread gave its processor up.
func sleeps(t *testing.T, tid int) int {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/self/task/%d/status", tid))
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(status), "\nvoluntary_ctxt_switches:")
	line, _, _ := strings.Cut(rest, "\n")
	n, err := strconv.Atoi(strings.TrimSpace(line))
	if err != nil {
		t.Fatal(err)
	}
	return n
}
