// Package systemd connects a machine to the unit that the packages install (packaging/ashlar.service): it reports the
// state of the service, and gives the service access to the machine's disks.
package systemd

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"
)

const (
	// Unit is the name of the service.
	Unit = "ashlar.service"
	// User is the user and the group that the service runs as.
	User = "ashlar"

	// notifyTimeout limits the wait for a systemd that does not read its socket.
	notifyTimeout = 5 * time.Second
)

// HasUnit reports whether systemd manages this machine and has the unit.
func HasUnit(ctx context.Context) bool {
	if _, err := os.Stat("/run/systemd/system"); err != nil {
		return false
	}
	state, err := property(ctx, Unit, "LoadState")
	return err == nil && state != "not-found"
}

// Rebooting reports whether systemd is stopping the machine in order to start it again. That is not so for a power-off.
func Rebooting(ctx context.Context) (bool, error) {
	jobs, err := Systemctl(ctx, "list-jobs", "--no-legend", "--full")
	return hasRebootJob(jobs), err
}

// hasRebootJob searches the output of "systemctl list-jobs", whose columns are JOB, UNIT, TYPE and STATE.
func hasRebootJob(jobs string) bool {
	targets := []string{"reboot.target", "kexec.target", "soft-reboot.target"}
	for line := range strings.Lines(jobs) {
		if f := strings.Fields(line); len(f) > 2 && slices.Contains(targets, f[1]) && f[2] == "start" {
			return true
		}
	}
	return false
}

// Notify sends a state such as READY=1 to systemd; see sd_notify(3). It does nothing outside a service.
func Notify(state string) error {
	socket := os.Getenv("NOTIFY_SOCKET")
	if socket == "" {
		return nil
	}
	conn, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: socket, Net: "unixgram"})
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // a datagram is sent by Write
	if err := conn.SetWriteDeadline(time.Now().Add(notifyTimeout)); err != nil {
		return err
	}
	_, err = conn.Write([]byte(state))
	return err
}

// property returns a property of a unit.
func property(ctx context.Context, unit, name string) (string, error) {
	return Systemctl(ctx, "show", "--value", "--property", name, "--", unit)
}

// Systemctl runs that command and returns its output.
func Systemctl(ctx context.Context, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, "systemctl", args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("systemctl %s: %w: %s", strings.Join(args, " "), err, strings.Join(strings.Fields(stderr.String()), " "))
	}
	return strings.TrimSpace(string(out)), nil
}
