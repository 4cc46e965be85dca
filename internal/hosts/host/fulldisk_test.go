package host

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

func TestDetachWithFullStateDisk(t *testing.T) {
	testenv.Need(t, testenv.Root)
	const size = 1 << 20
	for _, force := range []bool{false, true} {
		t.Run(fmt.Sprint("force=", force), func(t *testing.T) {
			simulate(t, func(t *testing.T, f *fake) {
				disk := filepath.Join(f.root, "small")
				f.must(os.Mkdir(disk, 0o700))
				f.must(syscall.Mount("ashlar-test", disk, "tmpfs", 0, fmt.Sprint("size=", size)))
				t.Cleanup(func() { f.must(syscall.Unmount(disk, syscall.MNT_DETACH)) })
				f.m = f.manager("small/state")
				f.attach(f.mountedSpec(""))
				f.expectError(os.WriteFile(filepath.Join(disk, "filler"), make([]byte, size), 0o600), syscall.ENOSPC)
				if force {
					f.open = 1
				}

				f.must(f.detach(force))

				if force {
					if !f.dead {
						t.Error("the device that is still open has no error table")
					}
					f.open = 0
					f.removeMap()
				}
				f.expectClean()
			})
		})
	}
}
