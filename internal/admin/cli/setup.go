package cli

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/machine/setup"
)

const setupHelp = `.

Run it as root. Without --join it creates a closed cluster, and prints the
console's address, the password of the user admin, and the join commands for the
next two machines, or for one and a witness without disks. It writes a recovery
key file: keep that outside the cluster. Without --disk it asks questions, if it
has a terminal.

It checks the ports, the disks, the clock, the token and the network before it
changes anything. If it is interrupted, run the same command again. On a machine
that is set up, the same command changes nothing.

--encrypt encrypts the devices that --format formats, with LUKS2. From then on the
cluster encrypts all new devices. The machine opens them by itself at boot. If all
system disks are lost, only the recovery key file opens them.

--address moves a machine that is set up to a new address. If several machines
move at once, run it on each, and name the others with --peer.

--announce=false is for a hypervisor: its gateway listens on 127.0.0.1:3260, serves
only its own guests, and is never offered to other hosts. On a machine that is set
up, a change restarts the gateway and resets its portals, unless you add --portal.

--adopt hands daemons that were started by hand to the service, with their names,
ports, directories and settings. Run it on one machine at a time. It restarts each
daemon when no copyset and no host depends on it. If the cluster used "ashlar etcd",
--builtin-etcd then lets that member grow to three: run it on its machine first.

--reset undoes a setup if no data can be lost: the machine was removed from its
cluster, is a copy of another machine's system disk, or is the only machine of a
cluster without volumes.

If all machines of a cluster have lost their system disks, run "ashlar recover".`

const setupExample = `  ashlar setup --disk /srv/d1
  ashlar setup --disk /dev/nvme1n1 --format --encrypt
  ashlar setup --join TOKEN --disk /dev/nvme1n1 --disk /dev/nvme2n1 --format
  ashlar setup --join - --zone rack-2 --portal 10.1.0.12 --disk /srv/d1 < token
  ashlar setup --join TOKEN --announce=false
  ashlar setup --address 10.0.0.9
  ashlar setup --address 10.2.0.1 --peer m2=10.2.0.2 --peer m3=10.2.0.3
  ashlar setup --adopt
  ashlar setup --adopt --config /etc/ashlar/chunkserver-2.yaml
  ashlar setup --reset`

// setupFlags are the flags of "setup" that are not in setup.Options.
type setupFlags struct {
	join                      string
	reset, adopt, builtinEtcd bool
	announce, encrypt         bool
	configs                   []string
}

// SetupCommand returns the command "setup".
func SetupCommand() *cobra.Command {
	var c *cobra.Command
	var o setup.Options
	var f setupFlags
	c = newLocalCommand("setup", "Create a cluster on this machine, or join it to one", cobra.NoArgs, func(ctx context.Context, inv *invocation, _ []string) error {
		if err := checkSetupFlags(c.Flags(), &o); err != nil {
			return err
		}
		if c.Flags().Changed("announce") {
			o.Announce = &f.announce
		}
		if c.Flags().Changed("encrypt") {
			o.Encrypt = &f.encrypt
		}
		o.Timeout = inv.Timeout
		o.Note = inv.Err.Note
		o.Print = inv.printSetup
		o.Confirmed = inv.yes()
		if isTerminal(c.InOrStdin()) && !inv.JSON {
			o.Ask = asker(c.InOrStdin(), inv.Err)
		}
		switch {
		case f.reset:
			return setup.Reset(ctx, &o)
		case f.adopt:
			return setup.Adopt(ctx, &o, f.configs)
		case f.builtinEtcd:
			return setup.UseBuiltinEtcd(ctx, &o)
		}
		if err := f.readToken(ctx, &o, c.InOrStdin()); err != nil {
			return err
		}
		return setup.Run(ctx, &o)
	})
	c.Long = c.Short + setupHelp
	c.Example = setupExample
	c.Args = func(c *cobra.Command, args []string) error {
		if strings.HasPrefix(f.join, "--") { // it has taken the next flag as its value, which readToken explains
			return nil
		}
		return cobra.NoArgs(c, args)
	}
	markLongRunning(c)
	setDefaultTimeout(c, 2*time.Minute)
	f.add(c.Flags(), &o)
	addYesFlag(c)
	completeFlags(c, withFiles, "disk", "config", "etcd-ca", "etcd-cert", "etcd-key")
	completeFlags(c, withNothing, "pool") // there is no cluster to ask yet
	addCompletion(c)
	return c
}

func (f *setupFlags) add(flags *pflag.FlagSet, o *setup.Options) {
	flags.StringVar(&f.join, "join", "", "join the cluster that issued `TOKEN`, or - to read it from stdin")
	flags.StringArrayVar(&o.Disks, "disk", nil, "store data in `PATH`: a directory on a mounted disk, or a device (repeatable)")
	flags.BoolVar(&o.Format, "format", false, "format the blank devices among the disks with XFS")
	flags.BoolVar(&f.encrypt, "encrypt", false, encryptUsage)
	flags.BoolVar(&o.Erase, "erase", false, eraseUsage)
	flags.StringVar(&o.Pool, "pool", "", "put the disks into the pool `NAME` (default: default)")
	flags.StringVar(&o.Name, "name", "", "`NAME` of this machine (default: the host name)")
	flags.StringVar(&o.Zone, "zone", "", "`NAME` of the machine's failure domain, such as its rack (default: the machine's name)")
	flags.StringVar(&o.Address, "address", "", "`IP` address for traffic within the cluster (default: the only one, or the one that reaches the cluster)")
	flags.StringSliceVar(&o.Portals, "portal", nil, "serve hosts at `IP[:PORT]` (repeatable; default: port 3260 of the address; for a join, in each subnet of the cluster's portals)")
	flags.BoolVar(&f.announce, "announce", true, "offer the gateway to hosts; with --announce=false it serves only this machine")
	flags.StringSliceVar(&o.Peers, "peer", nil, "record that another machine has moved, as `NAME=IP` (repeatable)")
	flags.StringSliceVar(&o.Meta, "meta", nil, "look for the cluster's metaservers at `HOST:PORT[,...]` (default: those in the token)")
	flags.BoolVar(&o.Force, "force", false, "change the address without checking it, for example before the machine has it; accept metadata on an ashlar volume; with --adopt, do not wait until a restart is safe")
	flags.BoolVar(&f.adopt, "adopt", false, "let the service take over the daemons that were started by hand")
	flags.StringArrayVar(&f.configs, "config", nil, "with --adopt, include the stopped daemon that `[ROLE=]FILE` configures (repeatable)")
	flags.BoolVar(&f.builtinEtcd, "builtin-etcd", false, "switch an adopted machine from \"ashlar etcd\" to the built-in etcd")
	flags.BoolVar(&f.reset, "reset", false, "undo the setup of this machine, if no data can be lost")
	addEtcdFlags(flags, o)
}

// addEtcdFlags adds the flags for an external etcd.
func addEtcdFlags(flags *pflag.FlagSet, o *setup.Options) {
	flags.StringSliceVar(&o.Etcd.Endpoints, "etcd", nil, "use the external etcd at `URL[,...]` instead of the built-in one")
	flags.StringVar(&o.Etcd.CA, "etcd-ca", "", "read the certificate authority of that etcd from `FILE`")
	flags.StringVar(&o.Etcd.Cert, "etcd-cert", "", "read the client certificate for that etcd from `FILE`")
	flags.StringVar(&o.Etcd.Key, "etcd-key", "", "read the private key for --etcd-cert from `FILE`")
	flags.StringVar(&o.Etcd.User, "etcd-user", "", "log in to that etcd as `USER`")
	flags.StringVar(&o.Etcd.PasswordFile, "etcd-password-file", "", "read the password of --etcd-user from `FILE`")
}

// checkSetupFlags rejects empty values, which usually come from an unset shell variable: an empty --join would create a
// second cluster.
func checkSetupFlags(flags *pflag.FlagSet, o *setup.Options) (err error) {
	set := func(name string) bool { return flags.Lookup(name).Value.String() == "true" }
	flags.Visit(func(f *pflag.Flag) {
		switch bad := checkSetupValue(f); {
		case bad != nil:
			err = bad
		case set("reset") && !slices.Contains([]string{"reset", "output", "timeout", "yes"}, f.Name):
			err = fmt.Errorf("--reset cannot be combined with --%s: reset the machine first, and then set it up", f.Name)
		case set("adopt") && !slices.Contains([]string{"adopt", "config", "name", "address", "force", "output", "timeout", "yes"}, f.Name):
			err = fmt.Errorf("--adopt cannot be combined with --%s: the daemons keep their settings", f.Name)
		case set("builtin-etcd") && !slices.Contains([]string{"builtin-etcd", "output", "timeout", "yes"}, f.Name):
			err = fmt.Errorf("--builtin-etcd cannot be combined with --%s: run it on its own", f.Name)
		case f.Name == "config" && !set("adopt"):
			err = errors.New("--config names a daemon to adopt: add --adopt")
		}
	})
	for _, address := range o.Meta {
		if _, _, bad := net.SplitHostPort(address); bad != nil {
			return fmt.Errorf("--meta %q: expected HOST:PORT of a metaserver, such as 10.0.0.1:7400", address)
		}
	}
	return err
}

// checkSetupValue checks the value of a flag that was given to "setup" or "recover".
func checkSetupValue(f *pflag.Flag) error {
	values := []string{f.Value.String()}
	if list, ok := f.Value.(pflag.SliceValue); ok {
		values = list.GetSlice()
	}
	switch {
	case len(values) == 0 || slices.Contains(values, ""):
		return fmt.Errorf("--%s is empty: specify a value or omit the flag", f.Name)
	case f.Name == "etcd" && strings.Contains(strings.Join(values, ","), "@"):
		return errors.New("--etcd cannot contain a user or a password: use --etcd-user and --etcd-password-file")
	}
	return nil
}

// readToken sets the token of --join.
func (f *setupFlags) readToken(ctx context.Context, o *setup.Options, stdin io.Reader) (err error) {
	text := f.join
	switch {
	case text == "":
		return nil
	case strings.HasPrefix(text, "--"):
		return errors.New(`--join lacks its token: "ashlar machine token" on a machine of the cluster prints a join command`)
	case text == "-" && o.Ask != nil:
		text, err = o.Ask(ctx, "Token", "")
	case text == "-":
		text, err = readStdin(ctx, stdin)
	}
	if err == nil {
		o.Token, err = setup.ParseToken(text)
	}
	return err
}

// asker returns a function for setup.Options.Ask. It repeats a question that has neither an answer nor a proposal.
func asker(in io.Reader, out io.Writer) func(context.Context, string, string) (string, error) {
	lines := bufio.NewScanner(in)
	return func(ctx context.Context, question, proposal string) (answer string, err error) {
		if proposal != "" {
			question += " [" + proposal + "]"
		}
		for answer == "" {
			fmt.Fprintf(out, "%s: ", question)
			read := make(chan bool, 1)
			go func() { read <- lines.Scan() }() // a read from a terminal cannot be cancelled; it ends with the process
			select {
			case <-ctx.Done():
				fmt.Fprintln(out)
				return "", ctx.Err()
			case ok := <-read:
				if !ok {
					fmt.Fprintln(out)
					return "", errors.New("the input has ended, and nothing was changed: answer the questions, or use flags (ashlar setup --help)")
				}
			}
			answer = cmp.Or(strings.TrimSpace(lines.Text()), proposal)
		}
		if err := format.CheckText(answer); err != nil {
			return "", fmt.Errorf("%q %w", answer, err)
		}
		return answer, nil
	}
}
