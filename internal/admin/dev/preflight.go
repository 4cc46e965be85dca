package dev

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/chunkserver"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
)

// A dev cluster's resource needs are checked before it starts. A shortage is reported in one sentence, with its remedy.

const (
	// filesSpare is the number of file descriptors reserved for hosts, which need two or three each, and for etcd,
	// which refuses to start with fewer than 150.
	filesSpare = 256
	// spaceEtcd and spaceChunkserver are the sizes of the files of a new daemon, in bytes.
	spaceEtcd, spaceChunkserver = 128 << 20, 336 << 20
	// spaceMargin is the space that a chunkserver keeps free beyond its reserve, in bytes.
	spaceMargin = 256 << 20
	// spaceMin is the free space that the daemons need even if hosts write nothing, in bytes.
	spaceMin = 192 << 20
	// portsWait is how long a killed process may take to release its ports.
	portsWait = 5 * time.Second
)

// remedy returns advice to append to an error caused by a resource shortage, or "".
func remedy(err error) string {
	switch {
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return ": free up disk space"
	case errors.Is(err, syscall.EMFILE):
		return ": raise the open file limit (ulimit -n)"
	}
	return ""
}

// fresh reports whether the cluster's directory has no data yet.
func (o *options) fresh() bool {
	return !exists((&instance{role: daemon.Chunkserver, number: 1}).dataDir(o.dir))
}

// filesNeeded returns the number of file descriptors that a process of the cluster needs. Every pair of chunkservers is
// connected.
func (o *options) filesNeeded() uint64 {
	if o.separate {
		return filesSpare
	}
	return uint64(4*o.chunkservers*o.chunkservers + 16*o.chunkservers + 16*(o.gateways+o.metaservers) + filesSpare)
}

// checkOpenFiles returns an error if the cluster would soon reach the open file limit.
func checkOpenFiles(o *options) error {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return nil //nolint:nilerr // a shortage is reported when it occurs
	}
	if need := o.filesNeeded(); limit.Cur < need {
		return fmt.Errorf("the open file limit is %d, but the cluster needs %d: raise the limit (ulimit -n %d) or use a new shell", limit.Cur, need, need)
	}
	return nil
}

// checkFreeSpace returns an error if the disk is too full for the cluster to start, and warns if it is too full for
// hosts to write.
func checkFreeSpace(o *options, stderr io.Writer) error {
	var disk unix.Statfs_t
	if err := unix.Statfs(o.dir, &disk); err != nil {
		return nil //nolint:nilerr // a shortage is reported when it occurs
	}
	return o.checkSpace(disk.Bavail*uint64(disk.Bsize), stderr)
}

// checkSpace checks the free space of the disk, in bytes.
func (o *options) checkSpace(free uint64, stderr io.Writer) error {
	writes := uint64(chunkserver.Default().Reserve) + spaceMargin
	need := uint64(spaceMin)
	if _, ok := os.LookupEnv("ASHLAR_RESERVE_BYTES"); ok && o.separate {
		writes = 0 // the variable is set to fit a small disk
	} else if o.fresh() {
		need = writes + spaceEtcd + uint64(o.chunkservers)*spaceChunkserver
	}
	switch {
	case free < need:
		return fmt.Errorf("the disk of %s has %s free, but the cluster needs %s: free up space, or choose another --dir",
			o.dir, format.Size(free), format.Size(need))
	case free < writes:
		fmt.Fprintf(stderr, "ashlar dev: the disk of %s has %s free: hosts cannot write until more than %s is free\n",
			o.dir, format.Size(free), format.Size(writes))
	}
	return nil
}

// portsWait returns how long to wait for ports, because an earlier run of the cluster may have just been killed.
func (o *options) portsWait() time.Duration {
	if o.fresh() {
		return 0
	}
	return portsWait
}

// listenAddress is an address on which a daemon has to listen.
type listenAddress struct{ address, daemon, flag string }

func (c listenAddress) String() string { return c.address + " (" + c.daemon + ")" }

// listenAddresses returns the daemons' addresses. Portals come first, because users know them best.
func listenAddresses(instances []*instance) []listenAddress {
	var out []listenAddress
	for _, inst := range instances {
		for _, address := range inst.addresses() {
			c := listenAddress{address, inst.name(), "--meta"}
			if g, ok := inst.cfg.(*daemon.GatewayConfig); ok && slices.Contains(g.Portals, address) {
				c.flag = "--portal"
			}
			out = append(out, c)
		}
	}
	slices.SortStableFunc(out, func(a, b listenAddress) int { return strings.Compare(b.flag, a.flag) })
	return out
}

// checkPorts returns an error that lists the addresses on which another program is listening. Its responses could be
// mistaken for those of our daemons.
func checkPorts(ctx context.Context, instances []*instance, wait time.Duration) error {
	deadline := time.Now().Add(wait)
	var taken []listenAddress
	ours := map[string]listenAddress{}
	for _, c := range listenAddresses(instances) {
		l, err := listenBy(ctx, c.address, deadline)
		if err == nil {
			// The listener stays open until all are checked, so that two of our daemons do not get the same address.
			defer l.Close() //nolint:errcheck // it had no connections
		}
		_, port, _ := net.SplitHostPort(c.address)
		other, both := ours[port]
		switch {
		case err == nil:
			ours[port] = c
		case !errors.Is(err, syscall.EADDRINUSE):
			return c.refused(err)
		case both:
			return fmt.Errorf("%s and %s would listen on the same port: choose a --portal that is outside the %d ports starting at --meta",
				other, c, PortSpan)
		default:
			taken = append(taken, c)
		}
	}
	return inUse(taken)
}

// listenBy listens on an address. It waits until the deadline for the address to become free.
func listenBy(ctx context.Context, address string, deadline time.Time) (net.Listener, error) {
	for {
		l, err := net.Listen("tcp", address)
		if !errors.Is(err, syscall.EADDRINUSE) || !time.Now().Before(deadline) {
			return l, err
		}
		if err := wait.Sleep(ctx, pollEvery); err != nil {
			return nil, err
		}
	}
}

// refused returns the error for an address that is not in use but cannot be listened on.
func (c listenAddress) refused(err error) error {
	switch {
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("%s is not an address of this machine: choose another %s", c.address, c.flag)
	case errors.Is(err, syscall.EACCES):
		return fmt.Errorf("only root can listen on %s: choose another %s, with a port of 1024 or higher", c.address, c.flag)
	}
	return fmt.Errorf("cannot listen on %s: %w (choose another %s)", c, err, c.flag)
}

// inUseShown is the number of occupied addresses that the error names.
const inUseShown = 3

func inUse(taken []listenAddress) error {
	if len(taken) == 0 {
		return nil
	}
	var names, flags []string
	for _, c := range taken {
		names = append(names, c.String())
		if !slices.Contains(flags, c.flag) {
			flags = append(flags, c.flag)
		}
	}
	if more := len(names) - inUseShown; more > 0 {
		names = append(names[:inUseShown], fmt.Sprintf("%d more", more))
	}
	return fmt.Errorf("another program is listening on %s: stop it, or choose another %s", strings.Join(names, ", "), strings.Join(flags, " and "))
}
