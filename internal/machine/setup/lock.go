package setup

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// lockFile is locked by the command that is changing the machine.
const lockFile = "/run/ashlar-setup.lock"

// Lock checks that the caller is root, and that no other command is changing the machine. The lock ends with the
// process.
func Lock() (unlock func(), err error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("this command changes the machine: run it as root, for example with sudo")
	}
	f, err := os.OpenFile(lockFile, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("%w: make /run writable", err)
	}
	unlock = func() { _ = f.Close() } // nothing was written
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		unlock()
		return nil, errors.New("another ashlar setup or ashlar machine disk command is running on this machine: wait until it has finished")
	}
	return unlock, nil
}
