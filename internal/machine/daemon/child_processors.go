package daemon

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
)

// ShareCPUs limits the daemon of cmd to its share of the CPUs, unless the user has set GOMAXPROCS. roles has one element
// for each daemon of the machine.
func ShareCPUs(cmd *exec.Cmd, role string, roles []string) {
	if os.Getenv("GOMAXPROCS") != "" || !takesShare(role) {
		return
	}
	daemons := 0
	for _, r := range roles {
		if takesShare(r) {
			daemons++
		}
	}
	cmd.Env = append(cmd.Env, fmt.Sprint("GOMAXPROCS=", processors(role, runtime.GOMAXPROCS(0), max(daemons, 1))))
}

// takesShare reports whether a role is busy while hosts are. A worker paces itself and may use all CPUs.
func takesShare(role string) bool {
	return slices.Contains([]string{Etcd.Name, Metaserver.Name, Chunkserver.Name, Gateway.Name}, role)
}

// processors returns GOMAXPROCS for one of the daemons that share a machine. It is twice the daemon's share, because
// they are not all busy at the same time. A daemon with more would wake CPUs that the next daemon on the I/O path
// needs. The gateway gets at least half of the CPUs, because it spends about as much on reads as all chunkservers together.
func processors(role string, machine, daemons int) int {
	share := min(machine, (2*machine+daemons-1)/daemons)
	if role == Gateway.Name {
		return max(share, machine/2)
	}
	return share
}
