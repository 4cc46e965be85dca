package cli

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/control/contexts"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// identityEnv names the environment variable with the directory of the machine's certificate. Daemons read it too.
const identityEnv = "ASHLAR_IDENTITY_DIR"

// caller holds the addresses and credentials with which a command reaches its cluster.
type caller struct {
	// meta is the comma-separated list of metaserver addresses.
	meta string
	// stored is set instead of meta if the addresses are those in the identity directory.
	stored bool
	// ifMoved says how to replace addresses that were not given with the command.
	ifMoved string
	// knowsNoCluster is set if meta is only the default, on a machine that is not set up.
	knowsNoCluster bool
	// id is nil without a certificate or token, unless stored is set.
	id *trust.Identity
	// context and token are set for a user.
	context string
	token   *trust.Invitation
	// listed is the cluster's list of metaservers as the context has stored it.
	listed []string
}

// connectionFlags are the names of the flags that select the cluster and the credentials.
var connectionFlags = []string{"api", "api-fingerprint", "context", "identity-dir", "meta", "token-file"}

// plainSwitch hides the method of a boolean flag for which pflag adds "[=true|false]" to its name.
type plainSwitch struct{ pflag.Value }

// StandardUsage prints cobra's usage of a command.
func StandardUsage(c *cobra.Command) error {
	c.Flags().VisitAll(func(f *pflag.Flag) {
		if f.Value.Type() == "bool" {
			f.Value = plainSwitch{f.Value}
		}
	})
	return new(cobra.Command).UsageFunc()(c)
}

// printUsage prints cobra's usage of a command, but with the connection flags in a section of their own.
func printUsage(c *cobra.Command) error {
	section := pflag.NewFlagSet("", pflag.ContinueOnError)
	for _, name := range connectionFlags {
		if f := c.Flag(name); !f.Hidden {
			visible := *f
			section.AddFlag(&visible)
			f.Hidden = true
			defer func() { f.Hidden = false }()
		}
	}
	if err := StandardUsage(c); err != nil {
		return err
	}
	c.Print("\nConnection flags:\n", section.FlagUsages())
	return nil
}

// addMetaFlag adds --meta to a command.
func addMetaFlag(c *cobra.Command) {
	meta := cmp.Or(os.Getenv(MetaEnv), metaDefault)
	c.Flags().Var(ListFlag(&meta), "meta", "metaserver addresses as `HOST:PORT[,...]` (or $"+MetaEnv+"); not needed with a context or on a joined machine")
}

// metaAddresses returns the addresses in --meta, and reports whether the user set them.
func metaAddresses(c *cobra.Command) (addresses []string, given bool) {
	return splitList(c.Flag("meta").Value.String()), c.Flag("meta").Changed || os.Getenv(MetaEnv) != ""
}

// addIdentityFlag adds --identity-dir to a command.
func addIdentityFlag(c *cobra.Command) {
	dir, set := os.LookupEnv(identityEnv)
	if !set {
		dir = trust.DefaultDir
	}
	c.Flags().String("identity-dir", dir, "`DIR` that holds this machine's certificate (or $"+identityEnv+")")
}

// callerOf selects the credentials, using the first of these that applies:
//
//  1. the certificate in the flag --identity-dir
//  2. the context named by --context or ASHLAR_CONTEXT
//  3. a context with an address in --meta or ASHLAR_META or, if neither is set, the current context
//  4. this machine's certificate, if the user can read it and it has the metaserver role
//
// Without --meta and ASHLAR_META, the addresses come from the same place as the credentials.
func callerOf(c *cobra.Command) (*caller, error) {
	w := &caller{meta: c.Flag("meta").Value.String(), context: c.Flag("context").Value.String()}
	dir := c.Flag("identity-dir")
	if dir.Changed && c.Flag("context").Changed {
		return nil, errors.New("--identity-dir and --context both select the credentials: specify only one")
	}
	if !dir.Changed {
		if err := w.asUser(c); err != nil || w.id != nil {
			return w, err
		}
	}
	_, given := metaAddresses(c)
	err := w.asMachine(dir.Value.String(), dir.Changed, given)
	w.knowsNoCluster = !given && w.meta == metaDefault && w.id == nil && !isSetUp()
	return w, err
}

// asUser loads the token of a context, if one applies.
func (w *caller) asUser(c *cobra.Command) error {
	file, err := contexts.Load()
	if err != nil {
		return err
	}
	addresses, given := metaAddresses(c)
	switch {
	case w.context != "":
		given = c.Flag("meta").Changed // ASHLAR_META may point to another cluster
	case given:
		w.context = file.ByAddress(addresses)
	default:
		w.context = file.Current
	}
	if w.context == "" {
		return nil
	}
	if w.token, err = file.Get(w.context); err != nil {
		return err
	}
	w.id = trust.User(w.token)
	w.listed = file.Contexts[w.context].Listed
	if !given {
		w.meta = strings.Join(w.token.Metaservers, ",")
		w.ifMoved = "run the command once with --context " + w.context + " --meta HOST:PORT"
	}
	return nil
}

// explain adds advice to an error that may be due to the caller's credentials, or to addresses that it has stored.
func (w *caller) explain(err error, addresses []string) error {
	st := status.Convert(err)
	if w.token != nil && st.Code() == codes.Unauthenticated {
		return &callError{fmt.Sprintf("%s\nThe token is from the context %q. To use this machine's certificate instead, specify --identity-dir DIR.",
			st.Message(), w.context), err}
	}
	hasAdvice := w.ifMoved != "" || w.knowsNoCluster
	unreachable := st.Code() == codes.DeadlineExceeded || st.Code() == codes.Unavailable
	explained := len(st.Details()) > 0 || errors.As(err, new(*callError))
	if !hasAdvice || !unreachable || explained {
		return err
	}
	if w.knowsNoCluster {
		return explainNoCluster(err)
	}
	return &callError{fmt.Sprintf("%s\nAre the metaservers running at %s? If all of them have moved, %s.", st.Message(), strings.Join(addresses, ","), w.ifMoved), err}
}

// dial returns a client for the cluster that a command's flags select.
func dial(c *cobra.Command) (*metaclient.Client, error) {
	if c.Flag("context") == nil { // a local command, which never uses the client
		return dialMeta(metaDefault, nil)
	}
	if client, err := dialAPI(c); err != nil || client != nil {
		return client, err
	}
	w, err := callerOf(c)
	if err != nil {
		return nil, err
	}
	return w.dial()
}

// dial returns a client for the caller's cluster.
func (w *caller) dial() (*metaclient.Client, error) {
	if w.stored {
		return metaclient.Dial(nil, metaclient.Options{Identity: w.id, Stored: true})
	}
	return dialMeta(w.meta, w.id)
}

// dialMeta returns a client for the metaservers in meta, which has the format of --meta.
func dialMeta(meta string, id *trust.Identity) (*metaclient.Client, error) {
	client, err := metaclient.Dial(splitList(meta), metaclient.Options{Identity: id})
	if err == nil {
		return client, nil
	}
	text := fmt.Sprintf("--meta %q: expected HOST:PORT[,HOST:PORT…] of the metaservers, such as %s", meta, metaDefault)
	var form *net.AddrError
	if !errors.As(err, &form) && !errors.Is(err, metaclient.ErrNoAddress) {
		text = fmt.Sprintf("--meta %q: %v", meta, err)
	}
	return nil, &callError{text, err}
}

// addAPIFlags adds the flags for connecting through a console.
func addAPIFlags(c *cobra.Command) {
	c.Flags().String("api", os.Getenv("ASHLAR_API"), "connect to the console at `URL` instead of the metaservers (or $ASHLAR_API)")
	c.Flags().String("api-fingerprint", os.Getenv("ASHLAR_API_FINGERPRINT"), "expected `SHA256` fingerprint of the console's certificate (or $ASHLAR_API_FINGERPRINT)")
	c.Flags().String("token-file", os.Getenv("ASHLAR_TOKEN_FILE"), "read the token for --api from `FILE` (or $ASHLAR_TOKEN_FILE)")
}

// dialAPI returns a client for the console that a command's flags select, or nil if the command connects directly to
// the metaservers.
func dialAPI(c *cobra.Command) (*metaclient.Client, error) {
	api, file := c.Flag("api"), c.Flag("token-file")
	direct := c.Flag("meta").Changed || c.Flag("context").Changed || c.Flag("identity-dir").Changed
	switch {
	case direct && api.Changed:
		return nil, errors.New("--api cannot be combined with --meta, --context or --identity-dir")
	case (direct || api.Value.String() == "") && file.Changed:
		return nil, errors.New("--token-file requires --api: to use a token with the metaservers, save it as a context (ashlar context add)")
	case direct || api.Value.String() == "":
		return nil, nil //nolint:nilnil // there is no console
	}
	token := ""
	if name := file.Value.String(); name != "" {
		text, err := readText(name, c.InOrStdin())
		if err != nil {
			return nil, fmt.Errorf("--token-file: %w", err)
		}
		v, err := trust.ParseInvitation(text)
		if err != nil {
			return nil, fmt.Errorf("--token-file: %s: %w", name, err)
		}
		token = v.String()
	}
	client, err := adminapi.Dial(api.Value.String(), token, c.Flag("api-fingerprint").Value.String())
	if err != nil {
		return nil, fmt.Errorf("--api: %w", err)
	}
	return client, nil
}

// MetaEnv names the environment variable with the addresses of the metaservers.
const MetaEnv = "ASHLAR_META"

// metaDefault is the default address of a metaserver.
const metaDefault = "127.0.0.1:7400"
