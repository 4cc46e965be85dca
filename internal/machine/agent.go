package machine

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"
)

// The disk agent is package diskagent. AgentCommand is its subcommand of "ashlar machine", and AgentChildFlag says that the
// supervisor has started it.
const (
	AgentCommand   = "disk-agent"
	AgentChildFlag = "child"
)

// agentStartMax is how long the daemons wait for the agent to mount the disks.
const agentStartMax = 30 * time.Second

// startAgent starts the disk agent unless systemd does, and waits until it has mounted the disks. The agent stays root, so it is
// not one of the daemons: it ends by itself when the supervisor has gone.
func startAgent(file string, stderr io.Writer) {
	if os.Geteuid() != 0 || file != DefaultFile || os.Getenv("NOTIFY_SOCKET") != "" {
		return
	}
	cmd := exec.Command(self(), "machine", AgentCommand, "--"+AgentChildFlag) //nolint:noctx // it outlives an exec of the supervisor
	cmd.Dir = "/"
	cmd.Env = environment()
	cmd.Stderr = os.Stderr
	ready, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		fmt.Fprintf(stderr, "cannot start the disk agent, so the disks that ashlar has formatted may stay unmounted: %v\n", err)
		return
	}
	mounted := make(chan struct{})
	go func() { // it ends with the agent
		_, _ = io.Copy(io.Discard, ready) // the agent closes its standard output
		close(mounted)
		_ = cmd.Wait() // it logs its own errors
	}()
	select {
	case <-mounted:
	case <-time.After(agentStartMax):
	}
}
