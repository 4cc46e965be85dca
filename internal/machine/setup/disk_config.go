package setup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/systemd"
)

// DiskDirs returns the directories of a machine's disks.
func DiskDirs(cfg *machine.Config) []string {
	var dirs []string
	for _, d := range cfg.Disks {
		dirs = append(dirs, d.Dir)
	}
	return dirs
}

// loadSetUpMachine reads the configuration of a machine whose disks are to be changed.
func loadSetUpMachine(ctx context.Context) (*machine.Config, error) {
	cfg, err := machine.Load(machine.DefaultFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, errors.New("this machine is not set up: run ashlar setup, or run this command on the machine that has the disk")
	}
	if err != nil {
		return nil, err
	}
	return cfg, cfg.CheckOriginal(ctx)
}

// saveDisks stores a new list of disks, and gives the service access to them. The sandbox is opened before a
// chunkserver starts, and closed by a later call of systemd.SetDisks.
func saveDisks(ctx context.Context, cfg *machine.Config, disks []machine.Disk) error {
	next := *cfg
	next.Disks = disks
	if len(disks) >= len(cfg.Disks) {
		if err := systemd.SetDisks(ctx, DiskDirs(&next)); err != nil {
			return err
		}
	}
	if err := next.Save(machine.DefaultFile); err != nil {
		return err
	}
	*cfg = next
	return nil
}

// dropDisk takes a disk off the machine: it stops the chunkserver, and calls unmount. The caller holds the lock.
func dropDisk(ctx context.Context, cfg *machine.Config, service *Service, d machine.Disk, timeout time.Duration, unmount func(context.Context, string) error) error {
	others := slices.DeleteFunc(slices.Clone(cfg.Disks), func(o machine.Disk) bool { return o.Dir == d.Dir })
	if err := saveDisks(ctx, cfg, others); err != nil {
		return err
	}
	stopping, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := wait.Until(stopping, diskPoll, func() (bool, error) {
		state, err := machine.Status(cfg)
		return err == nil && (!state.Running || state.Applied == cfg.Version()), err
	})
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("the chunkserver of %s has not stopped yet (see %s): if the disk hangs, pull it or reboot, and run the command again", d.Dir, service.Log())
	}
	if err != nil {
		return err
	}
	if err := unmount(ctx, d.Dir); err != nil {
		return err
	}
	return systemd.SetDisks(ctx, DiskDirs(cfg))
}
