package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/control/outage"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// outagePoll is the pause before each look for an outage while the status is unanswered.
const outagePoll = 500 * time.Millisecond

// showsIncidents reports whether c is the status command, which describes an outage in full.
func showsIncidents(c *cobra.Command) bool {
	return c.CommandPath() == "ashlar status" || c.CommandPath() == "ashlar cluster status"
}

// runWithOutage runs a command. If that fails because the cluster has no quorum, the error describes the outage. explain
// adds advice to other errors.
//
// The status fails as soon as a metaserver confirms an outage. With --timeout or -o json it keeps waiting, because scripts
// use it to wait for the cluster.
func (inv *invocation) runWithOutage(ctx context.Context, run func(context.Context) error, explain func(error) error) error {
	if !showsIncidents(inv.command) {
		err := run(ctx)
		if incident := outage.Of(err); incident != nil && status.Code(err) == codes.DeadlineExceeded {
			return &callError{outage.Short(incident) + ".", err}
		}
		return explain(err)
	}
	patient := inv.JSON || inv.command.Flag("timeout").Changed
	running, cancel := context.WithCancel(ctx)
	defer cancel()
	var incident *metav1.Incident
	var confirmed bool
	done := make(chan struct{})
	go func() {
		defer close(done)
		for wait.Sleep(running, outagePoll) == nil {
			found, sure := outage.Find(running, inv.Client, machineIdentity(inv.command))
			if running.Err() != nil {
				return
			}
			incident = found
			confirmed = sure
			if confirmed && !patient {
				cancel()
			}
		}
	}()
	err := run(running)
	cancel()
	<-done
	unanswered := status.Code(err) == codes.DeadlineExceeded || status.Code(err) == codes.Canceled && ctx.Err() == nil
	if incident == nil && outage.Of(err) != nil {
		incident = outage.Of(err)
		confirmed = true
	}
	switch {
	case !unanswered || incident == nil:
		return explain(err)
	case confirmed:
		return outageError(describeOutage(inv.command, incident))
	}
	// The metaservers may also have moved.
	return outageError(describeOutage(inv.command, incident) + "\n\nDetails: " + explainError(explain(err), strings.Join(inv.Meta, ",")).Error())
}

// outageOr returns the outage as a machine without the role metaserver sees it. If there is none, it returns refusal, which
// says why the command cannot run here.
func outageOr(ctx context.Context, c *cobra.Command, refusal error) error {
	if !errors.Is(refusal, errNoMetaserverRole) {
		return refusal
	}
	id := machineIdentity(c)
	client, err := metaclient.Dial(nil, metaclient.Options{Identity: id, Stored: true})
	if err != nil {
		return refusal
	}
	defer client.Close() //nolint:errcheck // nothing is lost
	incident, _ := outage.Find(ctx, client, id)
	switch {
	case incident == nil:
		return refusal
	case showsIncidents(c):
		return outageError(describeOutage(c, incident))
	}
	return outageError(outage.Short(incident) + ".")
}

// machineIdentity returns the certificate of this machine, whatever its roles. Without one that the user can read, the
// identity has at most the stored addresses.
func machineIdentity(c *cobra.Command) *trust.Identity {
	dir := c.Flag("identity-dir").Value.String()
	for _, role := range trust.AllRoles {
		id, err := trust.Open(dir, role, nil)
		if err == nil && id.Machine().ID != "" {
			return id
		}
	}
	id, _ := trust.OpenAnonymous(dir) // it is usable despite an error
	return id
}

// outageError returns an error that "status --check" reports as critical.
func outageError(text string) error {
	return &callError{text, status.Error(codes.Unavailable, text)}
}

// describeOutage returns an incident as the error of the status command c. Its first line is a summary for monitoring
// systems.
func describeOutage(c *cobra.Command, i *metav1.Incident) string {
	var b strings.Builder
	b.WriteString(outage.Headline(i) + "\n\n")
	writeLine := func(label, text string) { fmt.Fprintf(&b, "%-10s %s\n", label, text) }
	writeLine("Machines:", i.GetText())
	writeLine("Hosts:", i.GetImpact())
	if volumes := i.GetVolumes(); len(volumes) > 0 {
		text := format.List(volumes)
		if more := int(i.GetVolumeCount()) - len(volumes); more > 0 {
			text += fmt.Sprintf(" and %d more", more)
		}
		writeLine("Volumes:", text)
	}
	steps := apistate.Steps(i.GetSteps()).Texts()
	if verbose, _ := c.Flags().GetBool("verbose"); !verbose && len(steps) > nextStepsMax {
		steps = append(steps[:nextStepsMax], moreSteps)
	}
	label := "Next:"
	for _, step := range steps {
		writeLine(label, step)
		label = ""
	}
	return strings.TrimSpace(b.String())
}

// awaitRecovered waits until the metaserver of the machine with a configuration file has noticed a recovery of etcd, so
// that the next command neither times out nor proposes another recovery. With an empty etcd, it does not become active.
func awaitRecovered(ctx context.Context, empty bool) error {
	cfg, err := machine.Load(machine.DefaultFile)
	if err != nil {
		return err
	}
	id, err := trust.Open(cfg.IdentityDir, trust.Metaserver, nil)
	if err != nil {
		return err
	}
	client, err := metaclient.Dial([]string{cfg.MetaAddress()}, metaclient.Options{Identity: id})
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // nothing is lost
	if !empty {
		_, err = client.Admin().ListGateways(ctx, &metav1.ListGatewaysRequest{})
		return err
	}
	return wait.Until(ctx, outagePoll, func() (bool, error) {
		incident, _ := outage.Find(ctx, client, id)
		return incident == nil, nil
	})
}
