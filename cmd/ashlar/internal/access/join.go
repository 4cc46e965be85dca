package access

import (
	"bytes"
	"cmp"
	"context"
	"crypto/hmac"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/daemon"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/format"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/verb"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Joiner is a machine that gets its first certificate.
type Joiner struct {
	// Name is the name of the machine, Dir its identity-dir.
	Name, Dir string
	// Replace lets the certificate take the place of another cluster's.
	Replace bool
}

// flags adds the flags of a command that gets a certificate.
func (j *Joiner) flags(c *cobra.Command) {
	verb.AddMetaFlag(c)
	verb.AddIdentityFlag(c)
	c.Flags().StringVar(&j.Name, "name", "", "`NAME` of this machine (default: that of its last certificate, or its host name)")
	c.Flags().BoolVar(&j.Replace, "force", false, "replace a certificate of another cluster")
}

// prepare finds mistakes before the cluster is asked.
func (j *Joiner) prepare() error {
	for _, role := range trust.Roles {
		old, _ := trust.Open(j.Dir, role, nil) // damaged files are replaced
		j.Name = cmp.Or(j.Name, old.Machine().Name)
	}
	if j.Name == "" {
		j.Name, _ = os.Hostname() // an empty name is refused below
	}
	if err := trust.CheckName(j.Name); err != nil {
		return fmt.Errorf("%w: name this machine with --name", err)
	}
	if j.Dir == "" {
		return errors.New("identity-dir is empty: name a directory for the certificate")
	}
	if err := trust.Writable(j.Dir); err != nil {
		return fmt.Errorf("the certificate can not be kept (%w): run the command as root, or name the identity-dir of the daemons with --identity-dir", err)
	}
	return nil
}

// save keeps the certificate.
func (j *Joiner) save(r *trust.Request, reply *metav1.JoinReply) error {
	old, _ := trust.Open(j.Dir, trust.Metaserver, nil) // damaged files are replaced
	if had := old.State().GetClusterId(); len(had) > 0 && !bytes.Equal(had, reply.GetTrust().GetClusterId()) && !j.Replace {
		return fmt.Errorf("%s has a certificate of the cluster %x: repeat the command with another --identity-dir, or with --force to replace it", j.Dir, had)
	}
	return r.Save(j.Dir, reply)
}

// Init makes the authority of a cluster unless it has one, and gives the machine a certificate with all roles. cluster
// is a connection in the clear. mixed leaves a new cluster mixed.
func (j *Joiner) Init(ctx context.Context, cluster metav1.TrustClient, sealKeyFile string, mixed bool) (*metav1.JoinReply, error) {
	read := os.ReadFile
	if sealKeyFile == trust.SealKeyFile(j.Dir) {
		read = trust.ReadFile
	}
	text, err := read(sealKeyFile)
	if err != nil {
		return nil, fmt.Errorf("the seal key can not be read (%w): run the command as root on the machine of a metaserver", err)
	}
	key, err := trust.ParseSealKey(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", sealKeyFile, err)
	}
	if err := j.prepare(); err != nil {
		return nil, err
	}
	r, err := trust.NewRequest(j.Name)
	if err != nil {
		return nil, err
	}
	q := &metav1.InitRequest{Machine: r.CertificateRequest, Mixed: mixed}
	for _, role := range trust.Roles { // a metaserver may do everything anyway
		q.Roles = append(q.Roles, string(role))
	}
	q.Proof = trust.RequestProof(key, q)
	reply, err := cluster.Init(ctx, q)
	if err != nil {
		return nil, err
	}
	if !hmac.Equal(reply.GetProof(), trust.ReplyProof(key, reply)) {
		return nil, errors.New("the answer is not from a metaserver with this seal key, so nothing was kept: see whether --meta is right")
	}
	return reply, j.save(r, reply)
}

// joinedOut is a machine with a new certificate, in JSON.
type joinedOut struct {
	machineOut
	ClusterID   string   `json:"cluster_id"`
	Access      string   `json:"access"`
	IdentityDir string   `json:"identity_dir"`
	Metaservers []string `json:"metaservers"`
}

func (j *Joiner) print(s *verb.Session, r *metav1.JoinReply, next string) error {
	o := joinedOut{newMachineOut(r.GetMachine()), hex.EncodeToString(r.GetTrust().GetClusterId()), accessName(r.GetTrust()), j.Dir, r.GetMetaservers()}
	return s.Print(o, func(w io.Writer) {
		verb.WriteField(w, "Cluster", o.ClusterID)
		verb.WriteField(w, "Access", ExplainAccess(o.Access))
		verb.WriteField(w, "Metaservers", format.List(o.Metaservers))
		verb.WriteField(w, "Machine", o.Name)
		verb.WriteField(w, "Roles", format.List(o.Roles))
		verb.WriteField(w, "Certificate", o.IdentityDir+", renewed each month")
		verb.WriteField(w, "Next", next)
	})
}

func clusterInit() *cobra.Command {
	var c *cobra.Command
	var j Joiner
	var config, keyFile string
	var mixed bool
	c = verb.NewLocalCommand("init", "Make the cluster's certificate authority, and the certificate of this machine", cobra.NoArgs,
		func(ctx context.Context, s *verb.Session, _ []string) error {
			addresses, given := verb.MetaAddresses(c)
			j.Dir = c.Flag("identity-dir").Value.String()
			if config != "" {
				loaded, err := daemon.Metaserver.Load(config, c.Flags())
				if err != nil {
					return err
				}
				m := loaded.(*daemon.MetaserverConfig)
				if j.Dir, keyFile = m.IdentityDir, m.SealKeyFile; !given {
					addresses = []string{m.Listen}
				}
			}
			return j.initCommand(ctx, s, addresses, keyFile, mixed)
		})
	c.Long = c.Short + `.

Run it as root on the machine of the active metaserver, which ashlar cluster status names. A cluster without chunkservers
and gateways is closed at once. A running cluster becomes mixed, and I/O goes on. The command can be repeated.`
	j.flags(c)
	c.Flags().StringVar(&config, "config", "", "configuration `FILE` of the metaserver, for its address, seal-key-file and identity-dir")
	c.Flags().StringVar(&keyFile, "seal-key-file", os.Getenv("ASHLAR_SEAL_KEY_FILE"), "`FILE` with the seal key of the metaservers")
	c.Flags().BoolVar(&mixed, "mixed", false, "leave a new cluster mixed")
	return c
}

func (j *Joiner) initCommand(ctx context.Context, s *verb.Session, addresses []string, keyFile string, mixed bool) error {
	if _, err := os.Stat(trust.SealKeyFile(j.Dir)); err != nil && keyFile == "" {
		return errors.New("the command proves its right with the seal key: give --config with a metaserver's configuration that has seal-key-file, " +
			"or --seal-key-file. A new key is made with \"(umask 077; openssl rand -hex 32 > FILE)\", and all metaservers need it")
	}
	if err := trust.CheckSealKeyMode(keyFile); err != nil {
		s.Err.Note("Warning: %v", err)
	}
	if err := s.Connect(addresses, nil); err != nil {
		return err
	}
	reply, err := j.Init(ctx, s.Trust, cmp.Or(keyFile, trust.SealKeyFile(j.Dir)), mixed)
	if err != nil {
		return err
	}
	id, err := trust.Open(j.Dir, trust.Metaserver, nil)
	if err = cmp.Or(err, s.Connect(addresses, id)); err != nil {
		return err
	}
	next := "For each other machine, run ashlar machine token here and ashlar machine join there."
	if reply.GetTrust().GetAccess() != metav1.Access_ACCESS_CLOSED {
		next += " Then close the cluster: ashlar cluster set access closed."
	}
	ctx, cancel := context.WithTimeout(ctx, confirmMax)
	defer cancel()
	if _, err := s.Trust.ListUsers(ctx, &metav1.ListUsersRequest{}); err != nil { // it needs TLS
		next = "The active metaserver, the first one above, has no certificate yet: repeat this command on its machine, with its --config."
	}
	return j.print(s, reply, next)
}

func machineJoin() *cobra.Command {
	var c *cobra.Command
	var j Joiner
	c = verb.NewLocalCommand("join TOKEN", "Get the certificate of this machine for a token (-: read it from standard input)", cobra.ExactArgs(1),
		func(ctx context.Context, s *verb.Session, args []string) error {
			j.Dir = c.Flag("identity-dir").Value.String()
			v, err := readToken(ctx, args[0], c.InOrStdin())
			if err != nil {
				return err
			}
			if c.Flag("meta").Changed {
				v.Metaservers, _ = verb.MetaAddresses(c)
			}
			if err := cmp.Or(j.prepare(), s.Connect(v.Metaservers, trust.Invited(v))); err != nil {
				return err
			}
			r, err := trust.RequestFor(v, j.Dir, j.Name)
			if err != nil {
				return err
			}
			reply, err := s.Trust.Join(ctx, &metav1.JoinRequest{Machine: r.CertificateRequest, Secret: v.Secret})
			if err != nil {
				return err
			}
			if err := j.save(r, reply); err != nil {
				return err
			}
			return j.print(s, reply, "Running daemons take the certificate by themselves. Start the others.")
		})
	j.flags(c)
	metaOfToken(c)
	return c
}

// metaOfToken corrects the help of --meta for a command whose token has the addresses.
func metaOfToken(c *cobra.Command) {
	f := c.Flag("meta")
	f.DefValue, f.Usage = "", "other addresses of the metaservers than in the token, `HOST:PORT[,...]`"
}
