package chunkserver

import (
	"os"
	"path/filepath"
	"testing"
)

// TestReadCheck: the lease is enough only if the setting says so, or the CPU is known to run without a hypervisor.
func TestReadCheck(t *testing.T) {
	const (
		metal   = "processor\t: 0\nflags\t\t: fpu sse2 vmx lahf_lm\nvmx flags\t: vnmi\n"
		virtual = "processor\t: 0\nflags\t\t: fpu sse2 hypervisor lahf_lm\n"
		arm     = "processor\t: 0\nFeatures\t: fp asimd evtstrm\n"
	)
	for _, c := range []struct{ name, setting, cpuinfo, want string }{
		{"bare metal", ReadCheckAuto, metal, ReadCheckLease},
		{"virtual machine", ReadCheckAuto, virtual, ReadCheckQuorum},
		{"arm64", ReadCheckAuto, arm, ReadCheckQuorum},
		{"no flags", ReadCheckAuto, "flags\t\t:\n", ReadCheckQuorum},
		{"no file", ReadCheckAuto, "", ReadCheckQuorum},
		{"no setting", "", virtual, ReadCheckQuorum},
		{"hidden hypervisor", ReadCheckQuorum, metal, ReadCheckQuorum},
		{"never paused", ReadCheckLease, virtual, ReadCheckLease},
	} {
		root := t.TempDir()
		if c.cpuinfo != "" {
			if err := os.Mkdir(filepath.Join(root, "proc"), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(root, "proc/cpuinfo"), []byte(c.cpuinfo), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if got := readCheck(c.setting, root); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}
