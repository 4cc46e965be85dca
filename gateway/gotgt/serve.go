package gotgt

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/gostor/gotgt/pkg/api"
	"github.com/gostor/gotgt/pkg/config"
	"github.com/gostor/gotgt/pkg/port/iscsit"
	"github.com/gostor/gotgt/pkg/scsi"
	_ "github.com/gostor/gotgt/pkg/scsi/backingstore" // registers the store "null", which each target needs
)

const (
	// storeName and deviceID identify the store in gotgt's global tables.
	storeName = "ashlar"
	deviceID  = 1
	// listenTimeout limits the wait for gotgt's listener, and listenPause separates two checks.
	listenTimeout, listenPause = time.Minute, 10 * time.Millisecond
)

// served is set by the first Serve that uses gotgt's global tables.
var served atomic.Bool

// Serve runs gotgt with one target, whose LUN 0 is the store. It calls ready once hosts can connect, and returns nil
// when ctx is done. gotgt cannot close its connections, so their commands continue until the store fails them. Its state
// is global, so a process can call Serve only once.
//
// Hosts log in at portal. Nevertheless gotgt listens on that port of ALL addresses, WITHOUT AUTHENTICATION.
func Serve(ctx context.Context, portal netip.AddrPort, target string, store api.BackingStore, ready func()) error {
	if err := checkPortal(portal); err != nil {
		return err
	}
	if served.Swap(true) {
		return errors.New("gotgt can run only once in a process")
	}
	driver, err := newDriver(portal, target, store)
	if err != nil {
		return err
	}

	done := make(chan error, 1)
	go func() { done <- driver.Run(int(portal.Port())) }()
	if err := awaitListener(context.WithoutCancel(ctx), portal.Port()); err != nil { // an earlier Close would have no effect
		return errors.Join(err, driver.Close())
	}
	ready()
	select {
	case err := <-done:
		return errors.Join(errors.New("gotgt has stopped accepting connections"), err)
	case <-ctx.Done():
	}
	if err := driver.Close(); err != nil {
		return err
	}
	return <-done
}

// checkPortal returns an error if gotgt would reject all logins, or exit the process because it cannot listen.
func checkPortal(portal netip.AddrPort) error {
	if !portal.IsValid() || portal.Addr().IsUnspecified() || portal.Port() == 0 {
		return fmt.Errorf("the portal %s needs the address and port that hosts connect to", portal)
	}
	l, err := net.Listen("tcp", fmt.Sprint(":", portal.Port()))
	if err != nil {
		return err
	}
	return l.Close()
}

// newDriver configures gotgt's target.
func newDriver(portal netip.AddrPort, target string, store api.BackingStore) (scsi.SCSITargetDriver, error) {
	scsi.RegisterBackingStore(storeName, func() (api.BackingStore, error) { return store, nil })
	cfg := &config.Config{
		Storages:     []config.BackendStorage{{DeviceID: deviceID, Path: storeName + ":", Online: true, ThinProvisioning: true}},
		ISCSIPortals: []config.ISCSIPortalInfo{{Portal: portal.String()}},
		ISCSITargets: map[string]config.ISCSITarget{target: {
			TPGTs: map[string][]uint64{"1": {0}}, LUNs: map[string]uint64{"0": deviceID},
		}},
	}
	if err := scsi.InitSCSILUMap(cfg); err != nil {
		return nil, err
	}
	driver, err := iscsit.NewISCSITargetDriver(scsi.NewSCSITargetService())
	if err != nil {
		return nil, err
	}
	return driver, driver.NewTarget(target, cfg)
}

// awaitListener waits until gotgt handles connections. It does so only after it has stored its listener, and it closes a
// connection whose peer has finished sending.
func awaitListener(ctx context.Context, port uint16) error {
	ctx, cancel := context.WithTimeout(ctx, listenTimeout)
	defer cancel()
	var dialer net.Dialer
	for {
		conn, err := dialer.DialContext(ctx, "tcp", fmt.Sprint("127.0.0.1:", port))
		if err == nil {
			return awaitClose(ctx, conn.(*net.TCPConn))
		}
		if ctx.Err() != nil {
			return fmt.Errorf("gotgt is not listening: %w", err)
		}
		time.Sleep(listenPause)
	}
}

// awaitClose finishes sending, and waits until the peer has closed the connection.
func awaitClose(ctx context.Context, conn *net.TCPConn) error {
	deadline, _ := ctx.Deadline()
	if err := errors.Join(conn.SetDeadline(deadline), conn.CloseWrite()); err != nil {
		return errors.Join(err, conn.Close())
	}
	_, err := io.Copy(io.Discard, conn)
	return errors.Join(err, conn.Close())
}
