package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/setup"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// setupAdvice is for a machine that knows of no cluster.
const setupAdvice = "run ashlar setup to create a cluster or to join one. For a cluster on other machines, use ashlar context add or --meta HOST:PORT"

// probeMax bounds the connection that tells whether a metaserver runs on this machine.
const probeMax = time.Second

// statusCommand returns "ashlar status". Unlike "cluster status", which scripts run while they start a metaserver, it
// does not wait on a machine that is not set up.
func statusCommand() *cobra.Command {
	c := withAddressWarning(clusterStatus())
	c.PersistentPreRunE = func(c *cobra.Command, _ []string) error {
		w, err := callerOf(c)
		if err == nil && w.knowsNoCluster && c.Flag("api").Value.String() == "" {
			return checkListening(c.Context(), w.meta)
		}
		return nil
	}
	return c
}

// isSetUp reports whether this machine may have a configuration.
func isSetUp() bool {
	_, err := os.Stat(machine.DefaultFile)
	return !errors.Is(err, fs.ErrNotExist)
}

// checkListening returns the advice to run setup if nothing listens at the default address of a metaserver.
func checkListening(ctx context.Context, address string) error {
	conn, err := network.Dial(ctx, &net.Dialer{Timeout: probeMax}, address)
	if errors.Is(err, syscall.ECONNREFUSED) {
		return &callError{"this machine is not set up: " + setupAdvice, status.Error(codes.Unavailable, err.Error())}
	}
	if err == nil {
		_ = conn.Close() // nothing was written
	}
	return nil
}

// explainNoCluster adds the advice to run setup to the error of a call that has found no metaserver.
func explainNoCluster(err error) error {
	if errors.As(err, new(*metaclient.UnfinishedError)) {
		return err
	}
	return &callError{fmt.Sprintf("%s\nUnless you start the metaserver by hand or with ashlar dev, %s.", status.Convert(err).Message(), setupAdvice), err}
}

// withAddressWarning makes a status command warn if this machine has lost its address, or is a copy of another one. The
// cluster cannot tell either.
func withAddressWarning(c *cobra.Command) *cobra.Command {
	c.PreRun = func(c *cobra.Command, _ []string) {
		if c.Flag("check").Changed || c.Flag("output").Value.String() == "json" {
			return
		}
		cfg, err := machine.Load(machine.DefaultFile)
		if err != nil {
			return
		}
		if warning := setup.AddressWarning(c.Context(), cfg); warning != "" {
			fmt.Fprintln(c.ErrOrStderr(), "Warning: "+format.Escape(warning))
		}
	}
	return c
}
