package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// lastPhase is the phase of a shutdown whose end no metaserver reports.
const lastPhase = apistate.ShutdownMetaservers

// stoppedAfter is the time without a response after which metaservers that have confirmed their stop count as stopped.
const stoppedAfter = 2 * time.Second

// shutdownOut is the state of a shutdown in JSON.
type shutdownOut struct {
	Phase       string   `json:"phase"`
	SinceUnixMs int64    `json:"since_unix_ms"`
	UntilUnixMs int64    `json:"until_unix_ms"`
	Pending     []string `json:"pending"`
	ByHand      []string `json:"by_hand"`
}

// shutdownResultOut is the result of cluster shutdown in JSON.
type shutdownResultOut struct {
	Canceled bool `json:"canceled"`
	// Stopped are the machines that have stopped, and Running the machines and daemons that are left to the administrator.
	Stopped []string `json:"stopped"`
	Running []string `json:"running"`
}

func clusterShutdown() *cobra.Command {
	q := &metav1.ShutdownClusterRequest{}
	var within string
	c := newCommand("shutdown", "Stop all machines in order, without rebuilds at the next start", cobra.NoArgs,
		func(ctx context.Context, inv *invocation, _ []string) error {
			d, err := parseDurationFlag("start-within", within)
			if err != nil {
				return err
			}
			if q.GetCancel() {
				return inv.cancelShutdown(ctx)
			}
			q.StartSeconds = uint64(d / time.Second)
			return inv.shutDown(ctx, q)
		})
	c.Long = c.Short + `.

The gateways stop first, then the chunkservers, and then the metaservers and
etcd. The service exits on each machine; switch the machines off afterwards. The
command refuses while hosts are logged in. It names the daemons that were
started by hand when it is their turn, and waits until you have stopped them.

If the command is interrupted, the shutdown continues: run it again to follow
it. Starting a machine ends the shutdown.

At the next start, the machines may come back in any order. Replicas are rebuilt
only for those that are still missing after --start-within.`
	c.Example = "  ashlar cluster shutdown\n  ashlar cluster shutdown --yes --start-within 4h\n  ashlar cluster shutdown --cancel"
	c.Flags().BoolVar(&q.Force, "force", false, "shut down although hosts are logged in; their I/O stalls or fails")
	addYesFlag(c)
	c.Flags().BoolVar(&q.Cancel, "cancel", false, "cancel a shutdown or, after the start, stop waiting for missing machines")
	c.Flags().StringVar(&within, "start-within", "1h", "at the next start, wait up to `DURATION` for all machines, at most 7d")
	markLongRunning(c)
	return c
}

func (inv *invocation) requestShutdown(ctx context.Context, q *metav1.ShutdownClusterRequest) (*metav1.ShutdownClusterReply, error) {
	ctx, cancel := context.WithTimeout(ctx, min(inv.Timeout, callTimeout))
	defer cancel()
	return inv.Admin.ShutdownCluster(ctx, q)
}

func (inv *invocation) cancelShutdown(ctx context.Context) error {
	r, err := inv.requestShutdown(ctx, &metav1.ShutdownClusterRequest{Cancel: true})
	if err != nil {
		return err
	}
	return inv.Print(shutdownResultOut{true, []string{}, []string{}}, func(w io.Writer) {
		if r.GetShutdown() == nil {
			writeRow(w, "The cluster is not shutting down, and waits for no machine.")
			return
		}
		writeRow(w, "The shutdown is canceled, and the daemons start again. ashlar cluster status names those that you have to start.")
	})
}

// stopping reports whether a shutdown is stopping daemons.
func stopping(s *metav1.Shutdown) bool { return s != nil && s.GetPhase() != apistate.ShutdownStarting }

func (inv *invocation) shutDown(ctx context.Context, q *metav1.ShutdownClusterRequest) error {
	r, err := inv.requestShutdown(ctx, &metav1.ShutdownClusterRequest{Check: true, Force: q.GetForce(), StartSeconds: q.GetStartSeconds()})
	if err != nil {
		return err
	}
	plan := r
	if !stopping(r.GetShutdown()) {
		if err := inv.confirmShutdown(plan); err != nil {
			return err
		}
		if r, err = inv.requestShutdown(ctx, q); err != nil {
			return err
		}
	}
	last, err := inv.followShutdown(ctx, r.GetShutdown())
	if err != nil {
		return err
	}
	o := shutdownResultOut{Running: orEmpty(last.GetPending())}
	o.Stopped = orEmpty(slices.DeleteFunc(plan.GetMachines(), func(name string) bool { return slices.Contains(o.Running, name) }))
	return inv.Print(o, func(w io.Writer) {
		if len(o.Running) == 0 {
			writeRow(w, "The cluster has stopped. You can switch the machines off.")
		} else {
			writeRow(w, fmt.Sprintf("All gateways and chunkservers have stopped. Now stop %s by hand, and then any etcd that you have started.", format.List(o.Running)))
		}
		if len(plan.GetMachines()) > 0 {
			writeRow(w, adminapi.StartAgain.Plain())
		}
		if len(plan.GetByHand()) > 0 {
			writeRow(w, "Daemons without a supervisor have to be started by hand again, in any order.")
		}
	})
}

// confirmShutdown describes a shutdown, and returns an error unless the user agrees.
func (inv *invocation) confirmShutdown(plan *metav1.ShutdownClusterReply) error {
	if names := plan.GetMachines(); len(names) > 0 {
		inv.Err.Note("This stops ashlar on %s.", format.List(names))
	}
	if names := plan.GetByHand(); len(names) > 0 {
		inv.Err.Note("You have to stop these by hand, when it is their turn: %s.", format.List(names))
	}
	if names := plan.GetHosts(); len(names) > 0 {
		inv.Err.Note("These hosts are logged in, and lose their volumes: %s.", format.List(names))
	}
	return inv.confirm(harm{Effects: []string{"no volume is available until the next start."}, Answer: "shutdown"})
}

// followShutdown prints the progress until the metaservers have stopped, or only the administrator can stop them. It returns
// the last state.
func (inv *invocation) followShutdown(ctx context.Context, last *metav1.Shutdown) (*metav1.Shutdown, error) {
	if !stopping(last) {
		return nil, errShutdownEnded
	}
	w := work{Name: "the shutdown", Resume: "ashlar cluster shutdown", Cancel: "ashlar cluster shutdown --cancel", Start: shutdownProgress(last)}
	w.Outage = "the cluster to stop"
	err := inv.follow(ctx, w, func(step context.Context) (progress, error) {
		ending := last.GetPhase() == lastPhase
		if ending {
			timeout := callTimeout // long enough for a failover
			if len(last.GetPending()) == 0 {
				timeout = stoppedAfter
			}
			var cancel context.CancelFunc
			step, cancel = context.WithTimeout(step, timeout)
			defer cancel()
		}
		r, err := inv.Admin.ClusterStatus(step, &metav1.ClusterStatusRequest{})
		switch {
		case err != nil && ending && ctx.Err() == nil: // this outage is the goal
			return progress{Done: true}, nil
		case err != nil:
			return progress{}, err
		case !stopping(r.GetShutdown()):
			return progress{}, errShutdownEnded
		}
		last = r.GetShutdown()
		return shutdownProgress(last), nil
	})
	return last, err
}

var errShutdownEnded = errors.New("the shutdown has ended early, because it was canceled or took too long, or a machine was started: see ashlar cluster events")

// shutdownProgress describes a shutdown. It is done when only the administrator can stop the remaining metaservers.
func shutdownProgress(s *metav1.Shutdown) progress {
	p := progress{Text: "Stopping the " + s.GetPhase(), Stage: s.GetPhase()}
	switch byHand := s.GetByHand(); {
	case s.GetPhase() == lastPhase:
		p.Done = len(byHand) > 0 && len(byHand) == len(s.GetPending())
	case len(byHand) > 0:
		p.Text += ": stop " + format.List(byHand) + " by hand now"
	case len(s.GetPending()) > 0:
		p.Text += ": " + format.List(s.GetPending())
	}
	return p
}
