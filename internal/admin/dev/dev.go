package dev

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/ashlar-storage/ashlar/configs"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
)

// options are the flags of "ashlar dev".
type options struct {
	dir          string
	portal       string
	meta         string
	metaservers  int
	chunkservers int
	zones        int
	gateways     int
	workers      int
	volume       string
	volumeGiven  bool // --volume was set explicitly
	etcd         []string
	separate     bool
	restart      bool
	closed       bool
	anyHost      bool
	logLevel     string

	// derived by complete
	volumeName string
	volumeSize int64
	binary     string
}

// defaultMeta is the default address of the first metaserver.
const defaultMeta = "127.0.0.1:7400"

// PortSpan is the number of ports that a dev cluster uses, starting at the meta port. See plan.go.
const PortSpan = 100

// volumeBlockSize is the logical block size of the volume, in bytes.
const volumeBlockSize = 512

// Command returns the "dev" command.
func Command() *cobra.Command {
	o := &options{}
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a whole cluster on this machine and export a volume",
		Long: `Run a whole cluster on this machine: etcd, metaservers, chunkservers, gateways and a worker. The command creates a volume,
exports it to all initiators, and prints one line on stdout when it is ready:

  ready iscsi://127.0.0.1:3260/iqn.2026-11.dev.ashlar:demo/0

Before that, it prints the URL of the console, for a browser on this machine, on stderr. Only you and root can
manage the cluster without a token. If --portal is not on loopback, no initiator is allowed without --allow-any-host.

Gateway n listens on the portal's port + n-1 and metaserver n on the meta port + n-1; the other daemons use ports up
to the meta port + 99. Run it again with the same --dir to restart the cluster with its data.

Ctrl-C, SIGTERM or closing the terminal stops all daemons; a second Ctrl-C kills them. Use nohup to keep the cluster
running after the terminal is closed.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			o.volumeGiven = cmd.Flags().Changed("volume")
			if err := o.complete(); err != nil {
				return err
			}
			if !o.separate {
				_ = daemon.KeepFreedMemory() // a failure only costs CPU time
			}
			ctx, hurry, stop := notifyShutdown(cmd.Context())
			defer stop()
			return runCluster(ctx, hurry, o, cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.portal, "portal", "127.0.0.1:3260", "address of the first gateway's iSCSI portal")
	f.BoolVar(&o.anyHost, "allow-any-host", false, "with a --portal that other machines can reach: let every initiator use the volume")
	f.StringVar(&o.meta, "meta", defaultMeta, "address of the first metaserver")
	f.IntVar(&o.metaservers, "metaservers", 1, "number of metaservers")
	f.IntVar(&o.chunkservers, "chunkservers", 3, "number of chunkservers, at least 3")
	f.IntVar(&o.zones, "zones", 0, "number of zones to spread the chunkservers over, at least 3 (default: one per chunkserver)")
	f.IntVar(&o.gateways, "gateways", 1, "number of gateways")
	f.IntVar(&o.workers, "workers", 1, "number of workers, which run backups and restores")
	f.StringVar(&o.volume, "volume", "demo=4GiB", "volume to create and export, NAME=SIZE")
	f.StringSliceVar(&o.etcd, "etcd", nil, "use this etcd instead of an embedded one, HOST:PORT[,…]")
	f.BoolVar(&o.separate, "separate", false, "run each daemon as a separate process, with DIR/run/ROLE-N.pid and DIR/log/ROLE-N.log")
	f.BoolVar(&o.restart, "restart", false, "with --separate: restart a daemon when it exits")
	f.BoolVar(&o.closed, "closed", false, "close the cluster: commands then require its certificate or a token")
	f.StringVar(&o.logLevel, "log-level", "info", "debug, info, warn or error")
	cmd.PersistentFlags().StringVar(&o.dir, "dir", "./ashlar-data", "directory for data, logs and PID files")
	cmd.AddCommand(startCommand(&o.dir))
	return cmd
}

// volumeNameForm matches the volume names that are valid as the suffix of a target name.
var volumeNameForm = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9.-]{0,99}$`) })

// complete checks the options and derives the other fields.
func (o *options) complete() error {
	if o.dir == "" {
		return errors.New("--dir is empty: specify a directory")
	}
	var err error
	if o.dir, err = filepath.Abs(o.dir); err != nil {
		return err
	}
	if o.binary, err = os.Executable(); err != nil {
		return err
	}
	if _, err := daemon.LogLevel(o.logLevel); err != nil {
		return fmt.Errorf("--log-level: %w", err)
	}
	if o.restart && !o.separate {
		return errors.New("--restart requires --separate")
	}
	return cmp.Or(o.completeVolume(), o.completeNumbers(), o.checkAddresses())
}

func (o *options) completeVolume() error {
	name, text, ok := strings.Cut(o.volume, "=")
	if !ok || name == "" {
		return fmt.Errorf("--volume %q: expected NAME=SIZE, such as demo=4GiB", o.volume)
	}
	if !volumeNameForm().MatchString(name) {
		return fmt.Errorf("--volume %q: the target is named after the volume, so the name may contain only letters, digits, '.' and '-'", name)
	}
	n, err := format.ParseSize(text)
	if err != nil {
		return fmt.Errorf("--volume: %w", err)
	}
	if n <= 0 || n%volumeBlockSize != 0 {
		return fmt.Errorf("--volume %s: the size must be a positive multiple of %d bytes: add a unit, such as %s=4GiB", o.volume, volumeBlockSize, name)
	}
	o.volumeName, o.volumeSize = name, n
	return nil
}

func (o *options) completeNumbers() error {
	for _, c := range []struct {
		flag     string
		n, least int
		most     int
	}{{"metaservers", o.metaservers, 1, 9}, {"chunkservers", o.chunkservers, 3, 20}, {"gateways", o.gateways, 1, 9}, {"workers", o.workers, 0, 5}} {
		if c.n < c.least || c.n > c.most {
			return fmt.Errorf("--%s %d: use %d to %d", c.flag, c.n, c.least, c.most)
		}
	}
	if o.zones == 0 {
		o.zones = o.chunkservers
	}
	if o.zones < 3 || o.zones > o.chunkservers {
		return fmt.Errorf("--zones %d: use 3 to %d, the number of chunkservers", o.zones, o.chunkservers)
	}
	return nil
}

func (o *options) checkAddresses() error {
	if _, err := addPort(o.portal, o.gateways-1); err != nil {
		return fmt.Errorf("--portal: %w", err)
	}
	if _, err := addPort(o.meta, PortSpan-1); err != nil {
		return fmt.Errorf("--meta: %w", err)
	}
	if configs.Wildcard(o.meta) {
		return fmt.Errorf("--meta %s: the daemons connect to this address, so it must be a specific one, such as %s", o.meta, localAddress(o.meta))
	}
	for _, address := range o.etcd {
		if err := configs.Endpoint("--etcd", address); err != nil {
			return err
		}
	}
	return nil
}

// addPort returns address with n added to its port.
func addPort(address string, n int) (string, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return "", fmt.Errorf("%q is not HOST:PORT, such as 127.0.0.1:3260", address)
	}
	p, err := strconv.Atoi(port)
	if err != nil || p < 1 || p+n > 65535 {
		return "", fmt.Errorf("the port of %q is not a number from 1 to %d", address, 65535-n)
	}
	return net.JoinHostPort(host, strconv.Itoa(p+n)), nil
}

// mustAddPort is addPort for an address that complete has checked.
func mustAddPort(address string, n int) string {
	a, err := addPort(address, n)
	if err != nil {
		panic(err)
	}
	return a
}

// localAddress returns an address at which programs on this machine reach a daemon that listens on address.
func localAddress(address string) string {
	host, port, err := net.SplitHostPort(address)
	if err != nil || !configs.Wildcard(address) {
		return address
	}
	if strings.Contains(host, ":") {
		return net.JoinHostPort("::1", port)
	}
	return net.JoinHostPort("127.0.0.1", port)
}
