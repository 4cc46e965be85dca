// Command example serves one volume of a cluster with gotgt. It shows how to use package gateway/gotgt, and is not part
// of the ashlar binary. "go run ./gateway/gotgt/example --help" describes it.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/netip"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/gateway/gotgt"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const warning = `WARNING: gotgt listens on ALL addresses of this machine, WITHOUT AUTHENTICATION. Whoever reaches
the portal can read and write the volume. Run it only in a network namespace or on an isolated network.
`

const usage = `Serve one volume of an ashlar cluster with the iSCSI engine of gotgt, as LUN 0.

` + warning + `
A target of the cluster must map the volume and allow the name in -initiator. The volume demo of
"ashlar dev" qualifies. The program registers as a gateway, prints "ready URL", and serves until
SIGINT or SIGTERM. Afterwards "ashlar gateway remove gotgt" removes the registration.

Usage: go run ./gateway/gotgt/example -volume NAME [flags]

`

// connectTimeout limits the wait for a metaserver.
const connectTimeout = 30 * time.Second

// options are the flags.
type options struct {
	volume      gotgt.Config
	identityDir string
	portal      netip.AddrPort
	target      string
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, parse())
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "gotgt:", err)
		os.Exit(1)
	}
}

// parse reads the flags. It exits after --help and after a usage error.
func parse() options {
	var o options
	flag.StringVar(&o.volume.Volume, "volume", "", "name of the volume (required)")
	meta := flag.String("meta", "127.0.0.1:7400", "HOST:PORT of the metaservers, separated by commas")
	flag.StringVar(&o.identityDir, "identity-dir", "", "directory of a certificate with the gateway role, for a closed cluster")
	flag.StringVar(&o.volume.Gateway, "name", "gotgt", "name under which the program registers as a gateway")
	flag.StringVar(&o.volume.Initiator, "initiator", "iqn.2026-11.dev.ashlar:gotgt-hosts", "initiator name that the cluster sees for all hosts")
	flag.TextVar(&o.portal, "portal", netip.MustParseAddrPort("127.0.0.1:3270"), "`IP:PORT` at which hosts log in")
	flag.StringVar(&o.target, "target", "iqn.2026-11.dev.ashlar:gotgt", "name of gotgt's target")
	flag.Usage = func() {
		fmt.Fprint(flag.CommandLine.Output(), usage)
		flag.PrintDefaults()
	}
	flag.Parse()
	if o.volume.Volume == "" || flag.NArg() > 0 {
		flag.Usage()
		os.Exit(2)
	}
	o.volume.Metaservers = strings.Split(*meta, ",")
	return o
}

// run serves until ctx is done.
func run(ctx context.Context, o options) error {
	log, err := zap.NewProduction(zap.AddStacktrace(zap.FatalLevel))
	if err != nil {
		return err
	}
	o.volume.Log = log
	o.volume.Identity, err = trust.Open(o.identityDir, trust.Gateway, log)
	if err != nil {
		return err
	}

	connecting, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	volume, err := gotgt.Connect(connecting, o.volume)
	if err != nil {
		return err
	}

	fmt.Fprint(os.Stderr, warning)
	err = gotgt.Serve(ctx, o.portal, o.target, volume.BackingStore(), func() {
		fmt.Fprintf(os.Stdout, "ready iscsi://%s/%s/0\n", o.portal, o.target)
	})
	return errors.Join(err, volume.Close())
}
