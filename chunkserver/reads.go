package chunkserver

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// The values of Config.ReadCheck.
const (
	// ReadCheckAuto is ReadCheckLease on bare metal, and ReadCheckQuorum anywhere else.
	ReadCheckAuto = "auto"
	// ReadCheckQuorum has a quorum confirm each read.
	ReadCheckQuorum = "quorum"
	// ReadCheckLease relies on the leader's lease. It is safe only if the machine's clock never stands still.
	ReadCheckLease = "lease"
)

// readCheck returns ReadCheckQuorum or ReadCheckLease for a setting. root is the directory with proc.
func readCheck(setting, root string) string {
	detect := setting == ReadCheckAuto || setting == ""
	if setting == ReadCheckLease || detect && onBareMetal(root) {
		return ReadCheckLease
	}
	return ReadCheckQuorum
}

// onBareMetal reports whether the CPU says that no hypervisor runs it, which holds in a container too. Only x86 has that
// flag. So an Arm machine counts as virtual, like one whose flags cannot be read.
func onBareMetal(root string) bool {
	info, err := os.ReadFile(filepath.Join("/", root, "proc/cpuinfo"))
	if err != nil {
		return false
	}
	for line := range strings.Lines(string(info)) {
		name, value, _ := strings.Cut(line, ":")
		if strings.TrimSpace(name) == "flags" {
			flags := strings.Fields(value)
			isX86 := slices.Contains(flags, "sse2")
			return isX86 && !slices.Contains(flags, "hypervisor")
		}
	}
	return false
}
