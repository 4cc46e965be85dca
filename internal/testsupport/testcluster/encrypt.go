package testcluster

import (
	"os"
	"path/filepath"
)

// Encrypt restarts the chunkserver with a sysfs that shows its disk as the LUKS mapping /dev/mapper/NAME.
func (s *Chunkserver) Encrypt(name string) {
	c := s.cluster
	c.t.Helper()
	s.Stop()
	s.systemRoot = c.t.TempDir()
	for file, content := range map[string]string{
		"proc/self/mountinfo":          "1 0 253:0 / / rw - xfs /dev/mapper/" + name + " rw\n",
		"sys/class/block/dm-0/size":    "2048",
		"sys/class/block/dm-0/dm/name": name,
		"sys/class/block/dm-0/dm/uuid": "CRYPT-LUKS2-" + name,
	} {
		path := filepath.Join(s.systemRoot, file)
		c.check(os.MkdirAll(filepath.Dir(path), 0o700))
		c.check(os.WriteFile(path, []byte(content), 0o600))
	}
	numbers := filepath.Join(s.systemRoot, "sys/dev/block")
	c.check(os.MkdirAll(numbers, 0o700))
	c.check(os.Symlink("../../class/block/dm-0", filepath.Join(numbers, "253:0")))
	s.Start()
	s.AwaitReady()
}
