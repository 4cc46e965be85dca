package proxmox

import (
	"context"
	"fmt"
	"os"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/hosts/host"
)

// oldDevicePrefix is in the links of release 0.3.0.
const oldDevicePrefix = "/dev/mapper/3"

// checkLink makes sure that a link leads to its device. If release 0.3.0 has activated the disk, the link may point to a
// name that the device does not have, and udev has not created the other path.
func checkLink(ctx context.Context, link string, a *host.Attachment) error {
	if leadsTo(link, a) {
		return nil
	}
	if err := os.Symlink(devicePrefix+a.NAA, link+".new"); err != nil && linked(link+".new") != a.NAA {
		return err
	}
	if err := os.Rename(link+".new", link); err != nil {
		return err
	}
	if err := os.WriteFile("/sys/dev/block/"+a.DeviceNumber+"/uevent", []byte("change"), 0o200); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, udevTimeout)
	defer cancel()
	if wait.Until(ctx, lockPoll, func() (bool, error) { return leadsTo(link, a), nil }) != nil {
		return fmt.Errorf(`udev has not created %s%s for the device %s: see "journalctl -u systemd-udevd"`, devicePrefix, a.NAA, a.Device)
	}
	return nil
}
