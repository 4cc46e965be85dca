package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// Exit statuses of iscsiadm(8).
const (
	statusDatabase      = 6
	statusSessionExists = 15
	statusNotFound      = 21
)

// databaseLock exists while a program uses the records.
const databaseLock = "/run/lock/iscsi/lock.write"

// own returns the volume's sessions.
func (v *volume) own() []session { return v.details(v.sessions(), v.NAA) }

func (v *volume) usable(s session) bool { return s.usable(v.NAA) }

// iscsiadm runs that tool. It is not killed with us, because it would leave its database locked.
func (v *volume) iscsiadm(ctx context.Context, args ...string) error {
	root, err := v.sys.files(ctx, iscsid)
	if err != nil {
		return err
	}
	for range 3 { // reading the records fails if another iscsiadm deletes one at that moment
		if err = v.breakDatabaseLock(ctx, root); err != nil {
			return err
		}
		_, err = v.sys.run(ctx, command{in: iscsid, args: append([]string{"iscsiadm"}, args...), timeout: toolTimeout, lock: v.lock})
		if !exited(err, statusDatabase) {
			break
		}
	}
	var exit *exitError
	for _, secret := range []string{v.CHAP.Secret, v.CHAP.MutualSecret} {
		if secret != "" && errors.As(err, &exit) {
			exit.text = strings.ReplaceAll(exit.text, strings.Join(strings.Fields(secret), " "), "SECRET")
		}
	}
	return err
}

// breakDatabaseLock removes the lock of an iscsiadm that was killed, for example with its container. Nothing else would.
func (v *volume) breakDatabaseLock(ctx context.Context, root string) error {
	taken := func() (at syscall.Timespec) { // the lock is a hard link, and each link() sets the change time
		if i, err := os.Lstat(root + databaseLock); err == nil {
			at = i.Sys().(*syscall.Stat_t).Ctim
		}
		return at
	}
	first := taken()
	since := time.Now()
	for first != (syscall.Timespec{}) && taken() == first {
		// A running iscsiadm may be the holder, or wait for the lock too. It gives up after 30 s.
		if held := time.Since(since); held > 45*time.Second || held > 3*time.Second && len(processes(v.root+"/proc", "iscsiadm")) == 0 {
			if taken() == first && os.Remove(root+databaseLock) == nil {
				v.log.Warn("removed the database lock of a killed iscsiadm")
			}
			break
		}
		if err := wait.Sleep(ctx, 20*time.Millisecond); err != nil {
			return fmt.Errorf("waiting for %s: %w", databaseLock, err)
		}
	}
	return nil
}

func ignoreStatus(err error, statuses ...int) error {
	if exited(err, statuses...) {
		return nil
	}
	return err
}

func (v *volume) node(portal string, args ...string) []string {
	return append([]string{"-m", "node", "-T", v.Target, "-p", portal, "-I", v.iface()}, args...)
}

// login logs in to portals in parallel, and returns the error of each.
func (v *volume) login(ctx context.Context, portals []string) []error {
	errs := make([]error, len(portals))
	err := v.createIface(ctx)
	for i, p := range portals {
		errs[i] = v.checkRecordIsFree(p)
		if err == nil && errs[i] == nil {
			err = ignoreStatus(v.iscsiadm(ctx, v.node(p, "-o", "new")...), statusSessionExists)
		}
	}
	if err == nil {
		err = v.configureRecords()
	}
	var wg sync.WaitGroup
	for i, p := range portals {
		errs[i] = cmp.Or(err, errs[i])
		if errs[i] == nil {
			wg.Go(func() { errs[i] = ignoreStatus(v.iscsiadm(ctx, v.node(p, "--login")...), statusSessionExists) })
		}
	}
	wg.Wait()
	return errs
}

// logout ends sessions in parallel. They need neither a disk nor a connection.
func (v *volume) logout(ctx context.Context, sessions []session) error {
	if len(sessions) == 0 {
		return nil
	}
	if err := v.createIface(ctx); err != nil { // somebody may have deleted it
		return err
	}
	errs := make([]error, len(sessions))
	var wg sync.WaitGroup
	for i, s := range sessions {
		wg.Go(func() {
			// iscsid refuses while it is in the middle of a reconnection.
			gone := func() bool { return !exists(v.root, "/sys/class/iscsi_session/session"+s.id) }
			var err error
			late := await(ctx, toolTimeout, "the logout from "+s.portal, func() bool {
				if !gone() {
					err = v.iscsiadm(ctx, "-m", "session", "-r", s.id, "--logout")
				}
				return gone() || errors.Is(err, ErrMissing)
			})
			if !gone() {
				errs[i] = errors.Join(late, err)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// dropPaths logs out of sessions, and deletes their node records.
func (v *volume) dropPaths(ctx context.Context, sessions []session, why string) error {
	if err := v.logout(ctx, sessions); err != nil {
		return err
	}
	for _, s := range sessions {
		v.did("removed the path %s, which %s", s.portal, why)
		if err := ignoreStatus(v.iscsiadm(ctx, v.node(s.portal, "-o", "delete")...), statusNotFound); err != nil {
			return err
		}
	}
	return nil
}
