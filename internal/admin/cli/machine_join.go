package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Joiner obtains a machine's first certificate.
type Joiner struct {
	// Name is the name of the machine, Dir its identity-dir.
	Name, Dir string
	// Replace allows overwriting a certificate from another cluster.
	Replace bool
}

// addFlags adds the flags of a command that obtains a certificate.
func (j *Joiner) addFlags(c *cobra.Command) {
	addMetaFlag(c)
	addIdentityFlag(c)
	c.Flags().StringVar(&j.Name, "name", "", "`NAME` of this machine (default: the name in its previous certificate, or the host name)")
	c.Flags().BoolVar(&j.Replace, "force", false, "replace a certificate issued by another cluster")
}

// prepare fills in the machine's name and validates the options before the cluster is contacted.
func (j *Joiner) prepare() error {
	for _, role := range trust.AllRoles {
		old, _ := trust.Open(j.Dir, role, nil) // damaged files are replaced
		j.Name = cmp.Or(j.Name, old.Machine().Name)
	}
	if j.Name == "" {
		j.Name, _ = os.Hostname() // an empty name is rejected below
	}
	if err := trust.CheckName(j.Name); err != nil {
		return fmt.Errorf("%w: set this machine's name with --name", err)
	}
	if j.Dir == "" {
		return errors.New("identity-dir is empty: specify a directory for the certificate")
	}
	if err := trust.Writable(j.Dir); err != nil {
		return fmt.Errorf("cannot save the certificate (%w): run the command as root, or set --identity-dir to the daemons' identity-dir", err)
	}
	return nil
}

// save writes the certificate to j.Dir.
func (j *Joiner) save(r *trust.Request, reply *metav1.JoinReply) error {
	old, _ := trust.Open(j.Dir, trust.Metaserver, nil) // damaged files are replaced
	if had := old.State().GetClusterId(); len(had) > 0 && !bytes.Equal(had, reply.GetTrust().GetClusterId()) && !j.Replace {
		return fmt.Errorf("%s already has a certificate from cluster %x: use another --identity-dir, or --force to replace it", j.Dir, had)
	}
	return r.Save(j.Dir, reply)
}

// joinedOut is a machine with a new certificate, in JSON.
type joinedOut struct {
	machineOut
	ClusterID   string   `json:"cluster_id"`
	Access      string   `json:"access"`
	IdentityDir string   `json:"identity_dir"`
	Metaservers []string `json:"metaservers"`
}

func (j *Joiner) print(inv *invocation, r *metav1.JoinReply, next string) error {
	o := joinedOut{newMachineOut(r.GetMachine()), hex.EncodeToString(r.GetTrust().GetClusterId()), accessName(r.GetTrust()), j.Dir, r.GetMetaservers()}
	return inv.Print(o, func(w io.Writer) {
		writeField(w, "Cluster", o.ClusterID)
		writeField(w, "Access", explainAccess(o.Access))
		writeField(w, "Metaservers", format.List(o.Metaservers))
		writeField(w, "Machine", o.Name)
		writeField(w, "Roles", format.List(o.Roles))
		writeField(w, "Certificate", o.IdentityDir+", renewed each month")
		writeField(w, "Next", next)
	})
}

func machineJoin() *cobra.Command {
	var c *cobra.Command
	var j Joiner
	c = newLocalCommand("join TOKEN", "Join this machine to a cluster and obtain its certificate", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			j.Dir = c.Flag("identity-dir").Value.String()
			v, err := readToken(ctx, args[0], c.InOrStdin())
			if err != nil {
				return err
			}
			if c.Flag("meta").Changed {
				v.Metaservers, _ = metaAddresses(c)
			}
			if err := cmp.Or(j.prepare(), inv.Connect(v.Metaservers, trust.Invited(v))); err != nil {
				return err
			}
			r, err := trust.RequestFor(v, j.Dir, j.Name)
			if err != nil {
				return err
			}
			reply, err := inv.Trust.Join(ctx, &metav1.JoinRequest{Machine: r.CertificateRequest, Secret: v.Secret})
			if err != nil {
				return err
			}
			if err := j.save(r, reply); err != nil {
				return err
			}
			return j.print(inv, reply, "Running daemons load the certificate automatically. Start the others.")
		})
	c.Long = c.Short + `.

Create the token with "ashlar machine token". If TOKEN is -, it is read from
stdin.`
	c.Example = "  ashlar machine join - < token.txt\n  ashlar machine token --roles gateway | ssh root@machine-31 ashlar machine join -"
	j.addFlags(c)
	metaOfToken(c)
	return c
}

// metaOfToken adjusts the help of --meta for a command whose token contains the addresses.
func metaOfToken(c *cobra.Command) {
	f := c.Flag("meta")
	f.DefValue = ""
	f.Usage = "metaserver addresses as `HOST:PORT[,...]` (default: those in the token)"
}
