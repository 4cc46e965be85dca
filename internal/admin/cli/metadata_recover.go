package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/etcdmember"
)

// recoverEtcdOut is the result of metadata recover.
type recoverEtcdOut struct {
	Machine string `json:"machine"`
	Empty   bool   `json:"empty"`
	// Dropped are the machines of the other members.
	Dropped []string `json:"dropped"`
}

func metadataRecover() *cobra.Command {
	var file string
	var empty bool
	c := newLocalCommand("recover", "Continue with this machine's etcd member after the quorum is permanently lost", cobra.NoArgs,
		func(ctx context.Context, inv *invocation, _ []string) error {
			return inv.recoverEtcd(ctx, file, empty)
		})
	c.Long = c.Short + `.

Run this command as root on a surviving machine. Its member of the built-in
etcd, voter or learner, becomes the only member of a new etcd cluster. The other
machines get new members when they return.

First try to bring the other machines back, which loses nothing. Changes that
had not reached this member are lost. The command is refused while most voters
are running, or if a member that responds has more recent metadata. It is also
refused while another machine's etcd is running but does not report its state,
for example behind a faulty network. Repair that, or stop the service there.`
	c.Example = "  ashlar metadata recover\n  ashlar metadata recover --empty"
	c.Flags().StringVar(&file, "config", machine.DefaultFile, "the machine's configuration `FILE`")
	c.Flags().BoolVar(&empty, "empty", false, "all members are lost: start an empty etcd, for the restore of a backup")
	addYesFlag(c)
	markLongRunning(c)
	return c
}

// localEtcd returns the name of this machine, and the directory of its built-in etcd.
func localEtcd(file string) (name, dir string, err error) {
	const where = "run this command as root on a machine with the role metaserver"
	cfg, err := machine.Load(file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "", "", fmt.Errorf("%s does not exist: %s", file, where)
	case err != nil:
		return "", "", err
	case len(cfg.Etcd) > 0:
		return "", "", errors.New("this machine does not use the built-in etcd: recover your etcd with its own tools (docs/disaster-recovery.md)")
	case !cfg.RunsEtcd():
		return "", "", errors.New("this machine runs no etcd: " + where)
	}
	etcd, err := cfg.EffectiveEtcd()
	return cfg.Name, etcd.Dir, err
}

func (inv *invocation) recoverEtcd(ctx context.Context, file string, empty bool) error {
	name, dir, err := localEtcd(file)
	if err != nil {
		return err
	}
	before, err := inv.requestRecovery(ctx, dir, &metav1.EtcdRecovery{Empty: empty})
	if err != nil {
		return err
	}
	others := otherMembers(before)
	_, _ = io.WriteString(inv.Err, recoveryRisk(name, others, empty))
	if err := inv.confirm(harm{Effects: []string{cannotBeUndone}, Answer: name}); err != nil {
		return err
	}
	if err := inv.forceEtcd(ctx, file, dir, empty); err != nil {
		return err
	}
	out := recoverEtcdOut{Machine: name, Empty: empty, Dropped: []string{}}
	for _, m := range others {
		out.Dropped = append(out.Dropped, m.GetMachine())
	}
	return inv.Print(out, out.table)
}

// requestRecovery sends a request, which may be nil, to the etcd daemon of this machine.
func (inv *invocation) requestRecovery(ctx context.Context, dir string, r *metav1.EtcdRecovery) (*metav1.EtcdState, error) {
	ctx, cancel := context.WithTimeout(ctx, inv.Timeout)
	defer cancel()
	return etcdmember.Recover(ctx, dir, r)
}

func otherMembers(s *metav1.EtcdState) []*metav1.EtcdPeer {
	return slices.DeleteFunc(slices.Clone(s.GetMembers()), func(m *metav1.EtcdPeer) bool { return m.GetName() == s.GetSelf().GetName() })
}

// forceEtcd makes this machine's member the only one of a new etcd, and waits until the metaserver has noticed. The daemon
// repeats its checks first.
func (inv *invocation) forceEtcd(ctx context.Context, file, dir string, empty bool) error {
	if _, err := inv.requestRecovery(ctx, dir, &metav1.EtcdRecovery{Apply: true, Empty: empty}); err != nil {
		return err
	}
	if err := awaitEtcdLeader(ctx, dir, inv.Timeout); err != nil {
		return err
	}
	inv.Err.Stop() // the metaserver's reasons are out of date
	inv.Err.Note("Waiting up to %v for the metaserver, which first waits for the lost machines.", inv.Timeout)
	starting, cancel := context.WithTimeout(ctx, inv.Timeout)
	defer cancel()
	if err := awaitRecovered(starting, file, empty); err != nil {
		inv.Err.Note("Etcd is running, but the metaserver is not ready yet: %s", status.Convert(err).Message())
	}
	return nil
}

// recoveryRisk says what a recovery does, and what it can lose.
func recoveryRisk(name string, others []*metav1.EtcdPeer, empty bool) string {
	text := fmt.Sprintf("The etcd member on %s becomes the only member of a new etcd, without %s.\n"+
		"Changes that had not reached %[1]s are lost: the last ones before the failure, or all since %[1]s was cut off.\n", name, etcdwire.Machines(others))
	if empty {
		text = fmt.Sprintf("%s starts a new etcd without any metadata. You then have to restore a backup, and the changes since that backup are lost.\n", name)
	}
	return text + "An old member that is still running is discarded when it meets the new etcd, with all changes that only it has.\n" +
		"Power off any machine that is only unreachable, so that the cluster is not administered in two places.\n"
}

// awaitEtcdLeader waits until the local member leads.
func awaitEtcdLeader(ctx context.Context, dir string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := wait.Until(ctx, 200*time.Millisecond, func() (bool, error) {
		state, _ := etcdmember.Recover(ctx, dir, nil) // it fails until the member has started
		return etcdwire.Leads(state), nil
	})
	if err != nil {
		return errors.New("the new etcd was created, but has not started: read the log of etcd on this machine")
	}
	return nil
}

func (o recoverEtcdOut) table(w io.Writer) {
	next := "Run ashlar cluster status. A machine that has lost only its system disk joins again with its data disks: ashlar machine token prints\n" +
		"the command. Remove only a machine whose data disks are lost too, with ashlar machine remove NAME."
	if o.Empty {
		next = "Run ashlar recover, which restores a backup of the metadata."
	}
	_, _ = fmt.Fprintf(w, "Etcd runs on %s as a new cluster. Other machines get new members by themselves.\n%s\n", o.Machine, next)
}
