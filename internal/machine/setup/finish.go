package setup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// AdminUser is the user that the first machine creates.
	AdminUser = "admin"
	// tokensPrinted is the number of machines that a cluster of one needs for three replicas.
	tokensPrinted = 2
)

// finish starts a machine that has its machine.yaml, and ends the setup.
func (r *run) finish(ctx context.Context, cfg *machine.Config) error {
	if err := r.step(ctx, "Starting the service", func(ctx context.Context) error { return r.service.Start(ctx, cfg) }); err != nil {
		return err
	}
	if !r.journal.Join && identity(cfg).Machine().ID == "" {
		if err := r.step(ctx, "Creating the cluster", func(ctx context.Context) error { return r.closeCluster(ctx, cfg) }); err != nil {
			return err
		}
	}
	if err := r.step(ctx, "Waiting for the daemons", func(ctx context.Context) error { return r.withLog(AwaitDaemons(ctx, cfg)) }); err != nil {
		return err
	}
	result := r.newResult(cfg, Joined)
	result.Next = append(result.Next, r.journal.Next...)
	if cfg.Has(trust.Metaserver) {
		if err := r.finishAsAdmin(ctx, cfg, result); err != nil {
			return err
		}
	}
	if err := r.Print(result); err != nil {
		return err
	}
	return atomicfile.Remove(setupFile)
}

// finishAsAdmin takes the steps that need the role metaserver.
func (r *run) finishAsAdmin(ctx context.Context, cfg *machine.Config, result *Result) error {
	client, err := dialCluster(cfg)
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // nothing to flush
	err = r.step(ctx, "Waiting for the cluster to take the machine into use", func(ctx context.Context) error {
		c, err := r.awaitUse(ctx, client.Admin(), cfg)
		if err != nil {
			return err
		}
		result.Redundancy = c.redundancy(cfg)
		if r.journal.Join { // the first machine prints join commands instead
			result.Next = append(result.Next, c.nextStep()...)
		}
		return nil
	})
	if err != nil || r.journal.Join {
		return err
	}
	result.Outcome = Created
	return r.step(ctx, "Creating the user "+AdminUser+", the join commands and the recovery key file", func(ctx context.Context) (err error) {
		if result.Password, err = createAdmin(ctx, client.Trust()); err != nil {
			return callError(err)
		}
		if err := r.handOverKey(ctx, client.Trust()); err != nil {
			return err
		}
		if err := writeRecoveryKey(ctx, client.Trust(), result); err != nil {
			return err
		}
		return callError(inviteNext(ctx, client.Trust(), cfg, result))
	})
}

// withLog adds the place of the service's log to an error.
func (r *run) withLog(err error) error {
	if err == nil || errors.Is(err, errRemoved) {
		return err
	}
	return fmt.Errorf("%w (see %s)", err, r.service.Log())
}

// dialCluster returns a client with the machine's certificate.
func dialCluster(cfg *machine.Config) (*metaclient.Client, error) {
	return metaclient.Dial([]string{cfg.MetaAddress()}, metaclient.Options{Identity: identity(cfg), Stored: true})
}

// closeCluster creates the certificate authority, and saves the machine's certificate.
func (r *run) closeCluster(ctx context.Context, cfg *machine.Config) error {
	text, err := trust.ReadFile(trust.SealKeyFile(cfg.IdentityDir))
	if err != nil {
		return err
	}
	key, err := trust.ParseSealKey(text)
	if err != nil {
		return err
	}
	if err := awaitMetaserver(ctx, cfg); err != nil {
		return r.withLog(err)
	}
	client, err := metaclient.Dial([]string{cfg.MetaAddress()}, metaclient.Options{})
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // nothing to flush
	request, reply, err := Init(ctx, client.Trust(), key, cfg.Name, false)
	if err != nil {
		return r.withLog(errors.New(status.Convert(err).Message()))
	}
	return request.Save(cfg.IdentityDir, reply)
}

// awaitMetaserver waits until the machine's metaserver has started. Without a certificate, most daemons do not.
func awaitMetaserver(ctx context.Context, cfg *machine.Config) error {
	return awaitState(ctx, cfg, func(s *machine.State) error {
		if s.Daemon(string(trust.Metaserver)).GetState() == apistate.ProcessRunning {
			return nil
		}
		return s.Ready()
	})
}

// createAdmin creates the user unless an interrupted setup has, and returns the user's new password. The user's token
// is not kept.
func createAdmin(ctx context.Context, cluster metav1.TrustClient) (password string, err error) {
	_, err = cluster.CreateUser(ctx, &metav1.CreateUserRequest{Name: AdminUser, Role: trust.Admin.String()})
	if err != nil && status.Code(err) != codes.AlreadyExists {
		return "", err
	}
	t := strings.ToLower(rand.Text()) // 5 bits per character
	password = strings.Join([]string{t[:5], t[5:10], t[10:15], t[15:20]}, "-")
	_, err = cluster.SetPassword(ctx, &metav1.SetPasswordRequest{Name: AdminUser, Secret: password})
	return password, err
}

// inviteNext adds the join commands for the next machines to a result.
func inviteNext(ctx context.Context, cluster metav1.TrustClient, cfg *machine.Config, result *Result) error {
	invite := func(roles []string) (Invitation, error) {
		reply, err := cluster.InviteMachine(ctx, &metav1.InviteMachineRequest{Roles: roles})
		command := strings.Join(append(commandLine{JoinCommand(reply.GetInvitation())}, etcdOf(cfg).flags()...), " ")
		return Invitation{Token: reply.GetInvitation(), Command: command, ExpiresUnixMs: reply.GetExpiresUnixMs()}, err
	}
	for range tokensPrinted {
		v, err := invite(machine.Default().Roles)
		if err != nil {
			return err
		}
		result.Invitations = append(result.Invitations, v)
	}
	if !cfg.RunsEtcd() { // two replicas need the built-in one
		return nil
	}
	v, err := invite([]string{string(trust.Metaserver)})
	result.WitnessCommand = v.Command
	return err
}
