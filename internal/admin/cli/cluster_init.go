package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
	"github.com/ashlar-storage/ashlar/internal/machine/setup"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Init creates the cluster's certificate authority if there is none, and obtains a certificate with all roles for this
// machine. cluster is a plaintext connection. If mixed is set, a new cluster is left mixed instead of closed.
func (j *Joiner) Init(ctx context.Context, cluster metav1.TrustClient, sealKeyFile string, mixed bool) (*metav1.JoinReply, error) {
	read := func(name string) ([]byte, error) { return format.ReadFile(name, recoverykey.SizeMax) }
	if sealKeyFile == trust.SealKeyFile(j.Dir) {
		read = trust.ReadFile
	}
	text, err := read(sealKeyFile)
	if err != nil {
		return nil, fmt.Errorf("cannot read the seal key (%w): run the command as root on a metaserver's machine", err)
	}
	key, err := trust.ParseSealKey(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", sealKeyFile, err)
	}
	if err := j.prepare(); err != nil {
		return nil, err
	}
	r, reply, err := setup.Init(ctx, cluster, key, j.Name, mixed)
	if err != nil {
		return nil, err
	}
	return reply, j.save(r, reply)
}

func clusterInit() *cobra.Command {
	var c *cobra.Command
	var j Joiner
	var config, keyFile string
	var mixed bool
	c = newLocalCommand("init", "Create the cluster's certificate authority and this machine's certificate", cobra.NoArgs,
		func(ctx context.Context, inv *invocation, _ []string) error {
			addresses, given := metaAddresses(c)
			j.Dir = c.Flag("identity-dir").Value.String()
			if config != "" {
				loaded, err := daemon.Metaserver.Load(config, c.Flags())
				if err != nil {
					return err
				}
				m := loaded.(*daemon.MetaserverConfig)
				j.Dir, keyFile = m.IdentityDir, m.SealKeyFile
				if !given {
					addresses = []string{m.Listen}
				}
			}
			return j.initCommand(ctx, inv, addresses, keyFile, mixed)
		})
	c.Long = c.Short + `.

Run this command as root on the machine of the active metaserver, which
"ashlar cluster status" shows. It is safe to run it again.

A cluster without chunkservers and gateways is closed immediately: it requires
mutual TLS or a token. A running cluster becomes mixed, so it still accepts
callers without either, and I/O continues.`
	c.Example = "  ashlar cluster init --config /etc/ashlar/metaserver.yaml"
	j.addFlags(c)
	c.Flags().StringVar(&config, "config", "", "read the address, seal-key-file and identity-dir from this metaserver configuration `FILE`")
	c.Flags().StringVar(&keyFile, "seal-key-file", os.Getenv("ASHLAR_SEAL_KEY_FILE"), "read the metaservers' seal key from `FILE`")
	c.Flags().BoolVar(&mixed, "mixed", false, "leave a new cluster mixed instead of closing it")
	return c
}

func (j *Joiner) initCommand(ctx context.Context, inv *invocation, addresses []string, keyFile string, mixed bool) error {
	if _, err := os.Stat(trust.SealKeyFile(j.Dir)); err != nil && keyFile == "" {
		return errors.New("this command authenticates with the seal key: specify --config with a metaserver configuration that sets seal-key-file, " +
			"or --seal-key-file. To create a key, run \"(umask 077; openssl rand -hex 32 > FILE)\" and copy it to all metaservers")
	}
	if err := trust.CheckSealKeyMode(keyFile); err != nil {
		inv.Err.Note("Warning: %v", err)
	}
	if err := inv.Connect(addresses, nil); err != nil {
		return err
	}
	reply, err := j.Init(ctx, inv.Trust, cmp.Or(keyFile, trust.SealKeyFile(j.Dir)), mixed)
	if err != nil {
		return err
	}
	id, err := trust.Open(j.Dir, trust.Metaserver, nil)
	if err != nil {
		return err
	}
	if err := inv.Connect(addresses, id); err != nil {
		return err
	}
	next := "For each other machine, run ashlar machine token here and ashlar machine join there."
	if reply.GetTrust().GetAccess() != metav1.Access_ACCESS_CLOSED {
		next += " Then close the cluster: ashlar cluster set access closed."
	}
	ctx, cancel := context.WithTimeout(ctx, confirmMax)
	defer cancel()
	if _, err := inv.Trust.ListUsers(ctx, &metav1.ListUsersRequest{}); err != nil { // this call requires TLS
		next = "The active metaserver (the first one above) has no certificate yet: run this command again on its machine, with its --config."
	}
	return j.print(inv, reply, next)
}
