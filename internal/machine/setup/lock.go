package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

const (
	// commandLockFile is locked by the command that is changing the machine. changeLockFile is locked by that command, or by the
	// disk agent. So a command fails at once because of another one, but waits for the agent.
	commandLockFile = "/run/ashlar-setup.lock"
	changeLockFile  = "/run/ashlar-change.lock"
	// agentWait is how long a command waits for the disk agent.
	agentWait = 2 * time.Minute
)

// ErrLocked means that another process holds a lock.
var ErrLocked = errors.New("another ashlar setup or ashlar disk command is running on this machine: wait until it has finished")

// Lock checks that the caller is root, and that no other command is changing the machine. The lock ends with the
// process.
func Lock() (unlock func(), err error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("this command changes the machine: run it as root, for example with sudo")
	}
	unlockCommands, err := LockFile(context.Background(), commandLockFile, 0)
	if err != nil {
		return nil, err
	}
	unlockChanges, err := LockFile(context.Background(), changeLockFile, agentWait)
	if err != nil {
		unlockCommands()
		if errors.Is(err, ErrLocked) {
			err = errors.New("the disk agent is still changing this machine's disks: see journalctl -u ashlar-disks, and try again")
		}
		return nil, err
	}
	return func() {
		unlockChanges()
		unlockCommands()
	}, nil
}

// LockFile locks a file in /run. It returns ErrLocked if another process holds it for longer than patience.
func LockFile(ctx context.Context, file string, patience time.Duration) (unlock func(), err error) {
	f, err := os.OpenFile(file, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("%w: make /run writable", err)
	}
	unlock = func() { _ = f.Close() } // nothing was written
	for end := time.Now().Add(patience); unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB) != nil; {
		if time.Now().After(end) || wait.Sleep(ctx, pollEvery/5) != nil {
			unlock()
			return nil, ErrLocked
		}
	}
	return unlock, nil
}
