// Package csicmd is the command "ashlar csi". It connects the packages below internal/hosts/csi to their flags and to the cluster.
package csicmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/admin/cli"
	"github.com/ashlar-storage/ashlar/internal/hosts/csi"
	"github.com/ashlar-storage/ashlar/internal/hosts/csi/controller"
	"github.com/ashlar-storage/ashlar/internal/hosts/csi/node"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
)

// flags are the flags of the command.
type flags struct {
	controller, node                 bool
	endpoint, healthListen, logLevel string
	prefix                           string
	cluster                          clusterFlags
	nodeOptions                      node.Options
}

// Command returns the command "csi".
func Command() *cobra.Command { return newCommand(csi.Serve) }

// serveFunc runs the driver on its socket.
type serveFunc func(context.Context, csi.Options) error

func newCommand(serve serveFunc) *cobra.Command {
	var o flags
	c := &cobra.Command{
		Use:   "csi",
		Short: "Run the CSI driver for Kubernetes",
		Long: `Run the CSI driver for Kubernetes, ` + csi.DriverName + `. The Helm chart starts it.

The controller creates volumes and binds them to nodes. It needs the token of an
operator, in --token-file or $ASHLAR_TOKEN. It connects to the consoles in --api
or, without that flag, to the metaservers.

The node service attaches and mounts volumes. It needs root, iscsid and
multipathd, but no token.`,
		Example: "  ashlar csi --controller --endpoint unix:///csi/csi.sock --token-file token\n" +
			"  ashlar csi --node --endpoint unix:///csi/csi.sock --node-name worker-1",
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error { return o.run(c.Context(), c.ErrOrStderr(), serve) },
	}
	f := c.Flags()
	f.BoolVar(&o.controller, "controller", false, "run the controller")
	f.BoolVar(&o.node, "node", false, "run the node service")
	f.StringVar(&o.endpoint, "endpoint", os.Getenv("CSI_ENDPOINT"), "listen on the socket `unix:///PATH` (or $CSI_ENDPOINT)")
	f.StringVar(&o.healthListen, "health-listen", "", "serve /healthz on `HOST:PORT`")
	f.StringVar(&o.logLevel, "log-level", "info", "log at `LEVEL`: debug, info, warn or error")
	f.StringVar(&o.prefix, "prefix", "", "start the names of new volumes with `PREFIX` (default: the prefix of the token's user)")
	f.StringVar(&o.cluster.tokenFile, "token-file", os.Getenv("ASHLAR_TOKEN_FILE"), "read the controller's token from `FILE` (or $ASHLAR_TOKEN_FILE)")
	o.cluster.api = os.Getenv("ASHLAR_API")
	f.Var(cli.ListFlag(&o.cluster.api), "api", "connect to any of the consoles at `URL[,...]` (or $ASHLAR_API)")
	o.cluster.fingerprint = os.Getenv("ASHLAR_API_FINGERPRINT")
	f.Var(cli.ListFlag(&o.cluster.fingerprint), "api-fingerprint",
		"expected fingerprints of their certificates, as `SHA256[,...]` (or $ASHLAR_API_FINGERPRINT)")
	o.cluster.meta = os.Getenv("ASHLAR_META")
	f.Var(cli.ListFlag(&o.cluster.meta), "meta",
		"without --api, connect to the metaservers at `HOST:PORT[,...]` (or $ASHLAR_META; default: those in the token)")
	f.StringVar(&o.nodeOptions.Name, "node-name", os.Getenv("NODE_NAME"), "the node's `NAME` in Kubernetes (or $NODE_NAME; default: the host name)")
	f.StringVar(&o.nodeOptions.StateDir, "state-dir", "/var/lib/ashlar/csi", "store the node's key and attachments in `DIR`")
	f.Int64Var(&o.nodeOptions.MaxVolumes, "max-volumes", 0, "let Kubernetes attach at most `N` volumes to the node")
	c.MarkFlagsMutuallyExclusive("api", "meta")
	return c
}

func (o *flags) run(ctx context.Context, logTo io.Writer, serve serveFunc) error {
	switch {
	case !o.controller && !o.node:
		return errors.New("specify --controller or --node")
	case o.endpoint == "":
		return errors.New("specify the socket, such as --endpoint unix:///csi/csi.sock")
	case o.nodeOptions.MaxVolumes < 0:
		return errors.New("--max-volumes must not be negative")
	}
	socket, err := csi.ParseEndpoint(o.endpoint)
	if err != nil {
		return fmt.Errorf("--endpoint: %w", err)
	}
	if err := controller.CheckPrefix(o.prefix); err != nil {
		return fmt.Errorf("--prefix: %w", err)
	}
	log, err := daemon.NewLogger(logTo, o.logLevel)
	if err != nil {
		return fmt.Errorf("--log-level: %w", err)
	}
	driver := csi.Options{Socket: socket, HealthListen: o.healthListen, Version: daemon.Version, Log: log}
	if o.controller {
		conn, err := connect(o.cluster, log)
		if err != nil {
			return err
		}
		defer conn.close()
		driver.Controller = controller.New(controller.Options{
			Admin: metav1.NewAdminClient(conn), Users: metav1.NewTrustClient(conn), Prefix: o.prefix, ParseLimit: parseLimit, Log: log,
		})
	}
	if o.node {
		hostName, _ := os.Hostname() // node.New rejects an empty name
		o.nodeOptions.Name = cmp.Or(o.nodeOptions.Name, hostName)
		o.nodeOptions.Log = log
		if driver.Node, err = node.New(o.nodeOptions); err != nil {
			return err
		}
	}
	return serve(ctx, driver)
}

// parseLimit accepts the values that "ashlar volume limit" does.
func parseLimit(iops, bandwidth, burst, weight string) (*metav1.LimitVolumeRequest, error) {
	return adminapi.LimitFields{IOPS: iops, Bandwidth: bandwidth, Burst: burst, Weight: weight}.Request("")
}
