package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/console"
	"github.com/ashlar-storage/ashlar/internal/control/contexts"
)

// ConsoleCommand returns the command "console".
func ConsoleCommand() *cobra.Command {
	var o console.Options
	c := newCommand("console", "Serve the web console and the HTTP API", cobra.NoArgs,
		func(ctx context.Context, inv *invocation, _ []string) error {
			if inv.Console {
				return errors.New("the console must connect to the metaservers directly: specify --meta or --context")
			}
			inv.Err.Stop() // the pages report an unresponsive metaserver
			o.Metaservers, o.Identity = inv.Meta, inv.Identity
			if inv.Stored {
				o.Metaservers = nil
			}
			// In a closed cluster, --meta cannot name another cluster than the machine's.
			o.Stored = inv.Stored || inv.Identity.State().GetAccess() == metav1.Access_ACCESS_CLOSED
			server, err := console.Listen(o)
			if errors.Is(err, syscall.EADDRINUSE) {
				return fmt.Errorf("%s is in use, perhaps by the console of ashlar dev: choose another address with --listen", o.Listen)
			} else if err != nil {
				return err
			}
			return serveConsole(ctx, inv, server)
		})
	markLongRunning(c)
	c.Long = c.Short + `.

On a loopback address the console serves HTTP. On any other address it serves
HTTPS and requires visitors to sign in. Each visitor has the permissions of
their own user. In a closed cluster, give the console the context of a viewer,
which it uses for the charts.

Renewed certificate files are loaded within 5 seconds, or immediately after
SIGHUP.`
	c.Example = "  ashlar console\n  ashlar console --listen :7490 --context charts --tls-cert console.pem --tls-key console.key"
	f := c.Flags()
	f.StringVar(&o.Listen, "listen", "127.0.0.1:7490", "listen on `HOST:PORT`")
	f.StringVar(&o.CertFile, "tls-cert", "", "read the TLS certificate from `FILE` (default: generate one)")
	f.StringVar(&o.KeyFile, "tls-key", "", "read the private key for --tls-cert from `FILE`")
	f.StringVar(&o.Dir, "dir", filepath.Join(filepath.Dir(contexts.Path()), "console"), "store the generated certificate in `DIR`")
	f.BoolVar(&o.Anonymous, "anonymous", false, "allow access without sign-in to other users and machines, unless the cluster is closed")
	for _, name := range []string{"output", "timeout", "api", "api-fingerprint", "token-file"} {
		_ = f.MarkHidden(name) // they have no effect here
	}
	return c
}

// serveConsole prints the address of a console, and runs it. SIGHUP reloads its certificate.
func serveConsole(ctx context.Context, inv *invocation, c *console.Console) error {
	hangup := make(chan os.Signal, 1)
	signal.Notify(hangup, syscall.SIGHUP)
	defer signal.Stop(hangup)
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	fmt.Fprintf(inv.Out, "ready %s\n", c.URL())
	if fingerprint := c.Fingerprint(); fingerprint != "" {
		fmt.Fprintf(inv.Out, "fingerprint %s\n", fingerprint)
		wg.Go(func() { c.ReloadCertificate(ctx, hangup, inv.Err.Note) })
	}
	return c.Run(ctx)
}
