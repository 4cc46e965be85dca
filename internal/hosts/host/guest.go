package host

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// guestRules make udev ignore the content of the volumes that have a file in guestDir. The Proxmox VE package has them too.
//
//go:embed 12-ashlar.rules
var guestRules string

// Both are below /run, which is writable on every distribution.
const (
	// guestRulesFile sorts before the rule that runs blkid on a multipath device, which upstream is 13-dm-disk.rules.
	guestRulesFile = "/run/udev/rules.d/12-ashlar.rules"
	guestDir       = "/run/ashlar-guests"
)

// udevReload is the time after which udevd is sure to notice a changed rule before it handles an event.
const udevReload = 3 * time.Second

// hostPath returns the name by which we reach a file of the host, also from a container.
func (m *Manager) hostPath(name string) string { return m.root + "/proc/1/root" + name }

func (v *volume) guestFile() string { return v.hostPath(guestDir + "/" + deviceUUID(v.NAA)) }

// hideContent keeps udev from activating what a guest has put on the volume. It must precede the device.
func (v *volume) hideContent(ctx context.Context) error {
	rules := v.hostPath(guestRulesFile)
	err := errors.Join(os.MkdirAll(filepath.Dir(rules), 0o755), os.MkdirAll(v.hostPath(guestDir), 0o755))
	if err == nil && readText(rules) != strings.TrimSpace(guestRules) {
		err = atomicfile.WriteVia(rules+"."+v.NAA, rules, []byte(guestRules), 0o644)
	}
	if err == nil {
		err = os.WriteFile(v.guestFile(), nil, 0o600)
	}
	if err != nil {
		return fmt.Errorf("hiding the content of volume %s from udev: %w", v.Name, err)
	}
	// Another process may just have written the rules. Waiting needs no udevadm, which not every host has within our reach.
	written, err := os.Stat(rules)
	if err != nil {
		return err
	}
	return wait.Sleep(ctx, min(udevReload, udevReload-time.Since(written.ModTime())))
}

// unhideContent undoes hideContent. The rules stay until the next boot.
func (v *volume) unhideContent() error {
	if !exists(v.guestFile()) {
		return nil
	}
	return os.Remove(v.guestFile())
}
