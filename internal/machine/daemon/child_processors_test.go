package daemon

import (
	"fmt"
	"os/exec"
	"runtime"
	"slices"
	"testing"
)

func TestProcessors(t *testing.T) {
	for _, c := range []struct{ machine, daemons, chunkserver, gateway int }{
		{1, 5, 1, 1}, {2, 5, 1, 1}, {4, 5, 2, 2}, {8, 5, 4, 4}, {16, 11, 3, 8}, {64, 7, 19, 32}, {8, 1, 8, 8}, {8, 3, 6, 6},
	} {
		chunkserver, gateway := processors(Chunkserver.Name, c.machine, c.daemons), processors(Gateway.Name, c.machine, c.daemons)
		if chunkserver != c.chunkserver || gateway != c.gateway {
			t.Errorf("%+v: a chunkserver gets %d, and the gateway %d", c, chunkserver, gateway)
		}
	}
}

// TestShareCPUs: workers and consoles neither get a limit nor reduce that of the others, and the user's setting wins.
func TestShareCPUs(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(10))
	roles := []string{"etcd", "metaserver", "chunkserver", "chunkserver", "gateway", "console", "worker"}
	for _, c := range []struct {
		role, user string
		want       []string
	}{
		{"chunkserver", "", []string{"GOMAXPROCS=4"}},
		{"gateway", "", []string{"GOMAXPROCS=5"}},
		{"worker", "", nil},
		{"console", "", nil},
		{"gateway", "3", nil},
	} {
		t.Run(fmt.Sprint(c.role, c.user), func(t *testing.T) {
			t.Setenv("GOMAXPROCS", c.user)
			cmd := &exec.Cmd{}
			ShareCPUs(cmd, c.role, roles)
			if !slices.Equal(cmd.Env, c.want) {
				t.Errorf("got %q, want %q", cmd.Env, c.want)
			}
		})
	}
}
