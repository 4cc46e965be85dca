package setup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
)

// A machine that lacks its address has moved, has lost its network, or is a copy of another machine's system disk. Package
// machine recognizes a copy. Setup allows only a reset there.

// AddressWarning says what to do if this machine is a copy, or no longer has its address. Otherwise it returns "".
func AddressWarning(ctx context.Context, cfg *machine.Config) string {
	if err := cfg.CheckOriginal(ctx); err != nil {
		return "This is" + strings.TrimPrefix(err.Error(), "this is") + "."
	}
	if !cfg.LacksAddress() {
		return ""
	}
	return fmt.Sprintf("This machine, %s, no longer has the address %s; it has %s. If it has moved, run ashlar setup --address NEW. "+
		"If it is a copy of %[1]s, start the original, and run ashlar setup --reset here. Otherwise bring up its network.",
		cfg.Name, cfg.Address, listOwnAddresses())
}

// confirmMove asks before a machine without any of its disks moves. It may be a copy whose original is off.
func (r *run) confirmMove(ctx context.Context, next *machine.Config) error {
	cfg := r.current
	present := func(d machine.Disk) bool { return disks.Inspect(d.Dir).Owner.ID != 0 }
	if r.Confirmed || next.Address == cfg.Address || !cfg.LacksAddress() || len(cfg.Disks) == 0 || slices.ContainsFunc(cfg.Disks, present) {
		return nil
	}
	r.warn(fmt.Sprintf("this machine has none of the data disks of %s. If it is a copy of %[1]s, it must not take the original's place: "+
		`start that, and run "ashlar setup --reset" here`, cfg.Name))
	if r.Ask == nil {
		return fmt.Errorf("nothing was changed: if this is %s itself, add --yes", cfg.Name)
	}
	answer, err := r.Ask(ctx, "Is this "+cfg.Name+" itself? Type yes or no", "no")
	if err != nil || answer == "yes" {
		return err
	}
	return errors.New("nothing was changed")
}

// copiedDiskAdvice says how a machine that was a copy can use a disk that has data.
func copiedDiskAdvice(cfg *machine.Config, dir string) []string {
	return []string{
		fmt.Sprintf("%s keeps its data. If it is a copy too, and not a disk that %s uses, empty it before the join:", dir, cfg.Name),
		"  find " + quote(dir) + " -mindepth 1 -delete",
	}
}

// copyJoinAdvice says how a machine that was a copy joins.
func copyJoinAdvice(cfg *machine.Config) string {
	return fmt.Sprintf("It was a copy of %s, and nothing was changed in the cluster. To add it as a new machine, give it a host name of its own, "+
		`and run the command here that "ashlar machine token" prints on %[1]s or another machine.`, cfg.Name)
}
