package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/changed"
	"github.com/ashlar-storage/ashlar/internal/control/contexts"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// callTimeout is the timeout of a command that makes a single call.
const callTimeout = metaclient.AdminTimeout

// commonFlags are the flags of every command.
type commonFlags struct {
	output  string
	timeout time.Duration
}

// invocation holds the connection and output streams of a running command.
type invocation struct {
	Admin metav1.AdminClient
	Trust metav1.TrustClient
	// Client owns the connections. Identity is nil for a caller without a certificate or token.
	Client   *metaclient.Client
	Identity *trust.Identity
	// Meta are the addresses of the metaservers. Stored is set if they come from the directory of Identity.
	Meta   []string
	Stored bool
	// Console is set if calls go through a console (--api). Meta then holds the console's address.
	Console bool
	// NoCredentials says why there is no connection. Only a command with the annotation credentialsOptional runs then.
	NoCredentials error
	Out           io.Writer
	Err           *statusWriter
	JSON          bool
	// Timeout is the value of --timeout. A long-running command bounds each of its calls by it.
	Timeout time.Duration
	// Patient is set if Timeout limits the time without progress in follow, and the context has no deadline.
	Patient bool
	// command is the command that runs, and args are its arguments.
	command *cobra.Command
	args    []string
	// changes says whether the calls of the command have changed the metadata.
	changes *changed.Tracker
}

// newGroup returns a command that only groups subcommands.
func newGroup(use, short string, leaves ...*cobra.Command) *cobra.Command {
	c := &cobra.Command{
		Use: use, Short: short, Args: cobra.NoArgs, DisableFlagsInUseLine: true,
		RunE: func(c *cobra.Command, _ []string) error { return c.Help() },
	}
	for _, l := range leaves {
		l.SuggestFor = synonyms[l.Name()]
		addCompletion(l)
	}
	c.AddCommand(leaves...)
	return c
}

// newCommand returns a command that connects to the cluster and runs f.
func newCommand(use, short string, args cobra.PositionalArgs, f func(context.Context, *invocation, []string) error) *cobra.Command {
	var c *cobra.Command
	c = newLocalCommand(use, short, args, func(ctx context.Context, inv *invocation, args []string) error {
		if client, err := dialAPI(c); err != nil {
			return err
		} else if client != nil {
			inv.use(client, client.Addresses(), nil)
			inv.Console = true
			return f(ctx, inv, args)
		}
		w, err := callerOf(c)
		if err != nil && c.Annotations[credentialsOptional] != "" && !c.Flag("context").Changed && !c.Flag("identity-dir").Changed {
			inv.NoCredentials = err
			return f(ctx, inv, args)
		}
		if err != nil {
			return outageOr(ctx, c, err)
		}
		client, err := w.dial()
		if err != nil {
			return err
		}
		inv.use(client, client.Addresses(), w.id)
		inv.Stored = w.stored
		stop := w.followContext(ctx, client)
		run := func(ctx context.Context) error { return f(ctx, inv, args) }
		err = inv.runWithOutage(ctx, run, func(err error) error { return w.explain(err, inv.Meta) })
		if kept := stop(); kept != nil {
			inv.Err.Note("The cluster has a new certificate authority, but it could not be saved in the context: %v", kept)
		}
		return err
	})
	addMetaFlag(c)
	addIdentityFlag(c)
	addAPIFlags(c)
	c.Flags().String("context", os.Getenv(contexts.Env), "use the cluster and token of the context `NAME` (or $"+contexts.Env+")")
	c.SetUsageFunc(printUsage)
	return c
}

// newLocalCommand returns a command that runs f without a connection. f may open one with Connect.
func newLocalCommand(use, short string, args cobra.PositionalArgs, f func(context.Context, *invocation, []string) error) *cobra.Command {
	o := &commonFlags{}
	c := &cobra.Command{
		Use: use, Short: short, Args: args, Aliases: aliases[strings.Fields(use)[0]],
		RunE: func(c *cobra.Command, args []string) error { return o.run(c, args, f) },
	}
	c.Flags().StringVarP(&o.output, "output", "o", "table", "output `FORMAT`: table or json")
	c.Flags().DurationVar(&o.timeout, "timeout", callTimeout, "give up after `DURATION`, such as 15s or 2m")
	return c
}

func (o *commonFlags) run(c *cobra.Command, args []string, f func(context.Context, *invocation, []string) error) error {
	if o.output != "table" && o.output != "json" {
		return fmt.Errorf("-o %q: choose table or json", o.output)
	}
	if o.timeout <= 0 {
		return withCode(codes.InvalidArgument, fmt.Errorf("--timeout %v: expected a positive duration, such as 15s", o.timeout))
	}
	if err := checkArgs(c, args); err != nil {
		return withCode(codes.InvalidArgument, err)
	}
	ctx, cancel := context.WithTimeout(c.Context(), o.timeout)
	defer cancel()
	patient := c.Annotations[waitsForProgress] != ""
	if patient || c.Annotations[longRunning] != "" {
		ctx = c.Context()
	}
	ctx, stderr := startStatus(ctx, c.OutOrStdout(), c.ErrOrStderr(), o.output == "json")
	defer stderr.Stop()
	inv := &invocation{Out: c.OutOrStdout(), Err: stderr, JSON: o.output == "json", Timeout: o.timeout, Patient: patient, command: c, args: args}
	defer inv.close()
	ctx, inv.changes = changed.Track(ctx)
	err := f(ctx, inv, args)
	if changes, known := inv.outcome(); err == nil && known && !changes && inv.interactive() {
		inv.Err.Note("Nothing was changed.")
	}
	if inv.Console && isOutage(err) {
		return &callError{fmt.Sprintf("%s\nAre the console at %s and its metaservers running? See --api.", status.Convert(err).Message(), inv.Meta[0]), err}
	}
	return explainError(err, strings.Join(inv.Meta, ","))
}

// Connect replaces the connection of the invocation. id may be nil.
func (inv *invocation) Connect(addresses []string, id *trust.Identity) error {
	meta := strings.Join(addresses, ",")
	client, err := dialMeta(meta, id)
	if err != nil {
		return err
	}
	inv.use(client, splitList(meta), id)
	return nil
}

func (inv *invocation) use(client *metaclient.Client, meta []string, id *trust.Identity) {
	inv.close()
	inv.Client = client
	inv.Admin = client.Admin()
	inv.Trust = client.Trust()
	inv.Identity = id
	inv.Meta = meta
}

func (inv *invocation) close() {
	if inv.Client != nil {
		_ = inv.Client.Close() // nothing to flush
	}
}

// setDefaultTimeout sets the default of a command's --timeout.
func setDefaultTimeout(c *cobra.Command, d time.Duration) {
	f := c.Flags().Lookup("timeout")
	f.DefValue = d.String()
	_ = f.Value.Set(f.DefValue) // a valid duration
}

// credentialsOptional is the annotation of a command that can do part of its work without the cluster.
const credentialsOptional = "credentials-optional"

// longRunning is the annotation that markLongRunning sets.
const longRunning = "long-running"

// markLongRunning removes the deadline from a command's context. Its --timeout applies to each step instead.
func markLongRunning(c *cobra.Command) {
	c.Annotations = map[string]string{longRunning: "yes"}
	setDefaultTimeout(c, time.Minute)
	c.Flags().Lookup("timeout").Usage = "give up if a step takes longer than `DURATION`, such as 15s or 2m"
}

// waitsForProgress is the annotation that waitWhileProgressing sets.
const waitsForProgress = "waits-for-progress"

// waitDefault is how long --wait tolerates no progress. A machine may be away for hours.
const waitDefault = 6 * time.Hour

// waitWhileProgressing makes --wait last as long as the work makes progress, however much data it has to copy. The wait
// ends after stallMax without progress. An explicit --timeout limits the whole command instead.
func waitWhileProgressing(c *cobra.Command, wait *bool, stallMax time.Duration) {
	c.PreRunE = func(c *cobra.Command, _ []string) error {
		if !*wait || c.Flags().Changed("timeout") {
			return nil
		}
		if c.Annotations == nil {
			c.Annotations = map[string]string{}
		}
		c.Annotations[waitsForProgress] = "yes"
		return c.Flags().Set("timeout", stallMax.String())
	}
}

// aliases maps command names to their alternative names.
var aliases = map[string][]string{"list": {"ls"}, "rename": {"mv"}, "delete": {"rm", "remove"}, "remove": {"rm", "delete"}, "show": {"info"}}
