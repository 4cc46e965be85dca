package systemd

import (
	"context"
	"os"
)

// HostUnit is the service that repairs the volumes attached to this host (packaging/ashlar-host.service).
const HostUnit = "ashlar-host.service"

// StartHostUnit enables and starts HostUnit. It returns false if systemd does not manage this machine, or lacks the unit.
func StartHostUnit(ctx context.Context) (bool, error) {
	if _, err := os.Stat("/run/systemd/system"); err != nil {
		return false, nil //nolint:nilerr // there is no systemd
	}
	state, err := property(ctx, HostUnit, "UnitFileState")
	if err != nil || state == "" || state == "masked" {
		return false, err
	}
	if state != "enabled" { // enabling reloads systemd
		if _, err := Systemctl(ctx, "enable", HostUnit); err != nil {
			return false, err
		}
	}
	_, err = Systemctl(ctx, "start", "--no-block", HostUnit)
	return err == nil, err
}
