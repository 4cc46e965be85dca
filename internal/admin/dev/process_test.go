package dev

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
)

// TestStartsAtOnce: of several starts of one daemon one succeeds, and the pid file names its process.
func TestStartsAtOnce(t *testing.T) {
	dir := t.TempDir()
	inst, err := instanceNamed("chunkserver-1")
	if err = errors.Join(err, os.Mkdir(filepath.Join(dir, "run"), 0o700)); err != nil {
		t.Fatal(err)
	}
	started := make(chan int, 8)
	var wg sync.WaitGroup
	for range cap(started) {
		wg.Go(func() {
			cmd := exec.Command("sh", "-c", "read line", inst.configFile(dir))
			stdin, err := cmd.StdinPipe()
			if err == nil && inst.launch(cmd, dir) == nil {
				started <- cmd.Process.Pid
				t.Cleanup(func() {
					_ = stdin.Close()
					_ = cmd.Wait()
				})
			}
		})
	}
	wg.Wait()
	n := len(started)
	if pid, alive := inst.running(dir); n != 1 || !alive || pid != <-started {
		t.Errorf("%d processes were started; the file has %d", n, pid)
	}
}
