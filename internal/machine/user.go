package machine

import (
	"cmp"
	"fmt"
	"os"
	"os/user"
	"runtime"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// becomeOwner makes root continue as the user who owns the supervisor's files. Otherwise the daemons would create files that
// the service cannot open later. It returns only if no change is needed, or with an error.
func becomeOwner(c *Config) error {
	var dir syscall.Stat_t
	if os.Geteuid() != 0 || syscall.Stat(c.runFile(""), &dir) != nil || dir.Uid == 0 {
		return nil //nolint:nilerr // before the first start, no files have an owner
	}
	runtime.LockOSThread() // capabilities belong to a thread
	err := switchUser(int(dir.Uid), int(dir.Gid))
	if err == nil {
		err = os.NewSyscallError("exec", unix.Exec(self(), os.Args, os.Environ()))
	}
	return fmt.Errorf("cannot switch to user %d, who owns %s (%w): run the command as that user", dir.Uid, c.runFile(""), err)
}

// switchUser drops root's privileges, except for CAP_SYS_NICE. That becomes ambient, so the daemons inherit it.
func switchUser(uid, gid int) error {
	groups := []int{gid}
	if u, err := user.LookupId(strconv.Itoa(uid)); err == nil {
		names, _ := u.GroupIds() // the daemons report the files that they cannot read
		for _, name := range names {
			if id, err := strconv.Atoi(name); err == nil {
				groups = append(groups, id)
			}
		}
	}
	if err := cmp.Or(unix.Prctl(unix.PR_SET_KEEPCAPS, 1, 0, 0, 0), syscall.Setgroups(groups), syscall.Setgid(gid)); err != nil {
		return err
	}
	if err := syscall.Setuid(uid); err != nil {
		return err
	}
	// The capability is optional, and a container may lack it. The exec drops all others.
	const nice = 1 << unix.CAP_SYS_NICE
	sets := [2]unix.CapUserData{{Effective: nice, Permitted: nice, Inheritable: nice}}
	if unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &sets[0]) == nil {
		_ = unix.Prctl(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_RAISE, unix.CAP_SYS_NICE, 0, 0)
	}
	return nil
}
