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
	s.setDevice("dm-0", "/dev/mapper/"+name, map[string]string{"dm/name": name, "dm/uuid": "CRYPT-LUKS2-" + name})
	s.Start()
	s.AwaitReady()
}

// setDevice gives the chunkserver a sysfs that shows its disk as a block device with the given attributes.
func (s *Chunkserver) setDevice(kernelName, path string, attributes map[string]string) {
	c := s.cluster
	c.t.Helper()
	s.systemRoot = c.t.TempDir()
	write := func(file, content string) {
		file = filepath.Join(s.systemRoot, file)
		c.check(os.MkdirAll(filepath.Dir(file), 0o700))
		c.check(os.WriteFile(file, []byte(content), 0o600))
	}
	dir := "sys/class/block/" + kernelName
	write("proc/self/mountinfo", "1 0 253:0 / / rw - xfs "+path+" rw\n")
	write(dir+"/size", "2048")
	for name, content := range attributes {
		write(dir+"/"+name, content)
	}
	numbers := filepath.Join(s.systemRoot, "sys/dev/block")
	c.check(os.MkdirAll(numbers, 0o700))
	c.check(os.Symlink("../../class/block/"+kernelName, filepath.Join(numbers, "253:0")))
}
