package smart

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

const (
	// timeLimit is longer than the 30 s after which Linux resets a drive that does not respond.
	timeLimit = 45 * time.Second
	// maxOutput is in bytes. A drive with a full error log produces about 30 KiB.
	maxOutput = 1 << 20
)

// The errors complete the sentence "The drive ...".
var (
	errNoProgram  = errors.New("cannot be checked without smartctl: install the package smartmontools")
	errNoResponse = errors.New("does not respond to smartctl: look for errors in the kernel log (journalctl -k)")
)

// programs are tried in order. The PATH of a user often lacks the sbin directories.
var programs = []string{"smartctl", "/usr/sbin/smartctl", "/sbin/smartctl", "/usr/local/sbin/smartctl"}

// running has the devices whose smartctl has not exited. One that waits in the kernel cannot be killed, so no second one
// is started beside it.
var running sync.Map

// Read returns the health of a whole drive, such as /dev/sdb. It needs root, and returns within 45 s or when ctx is done.
// The result is never nil, and its model and serial number are empty if smartctl does not report them. A drive in standby
// is not woken, and its state is unknown. Calls for different drives may run concurrently.
func Read(ctx context.Context, device string) *metav1.DriveHealth {
	health := &metav1.DriveHealth{Device: device, ReadUnixMs: time.Now().UnixMilli()}
	output, status, err := run(ctx, device)
	if err != nil {
		health.State, health.Reason = apistate.DriveUnknown, err.Error()
		return health
	}
	interpret(health, output, status)
	return health
}

// run returns smartctl's output and exit status.
func run(ctx context.Context, device string) (output []byte, status int, err error) {
	program, err := findProgram()
	if err != nil {
		return nil, 0, err
	}
	if _, busy := running.LoadOrStore(device, true); busy {
		return nil, 0, errNoResponse
	}
	ctx, cancel := context.WithTimeout(ctx, timeLimit)
	defer cancel()

	// The logs have the wear of SATA and SAS drives, and the errors of SAS drives.
	cmd := exec.CommandContext(ctx, program, "--json", "--info", "--health", "--attributes", "--log=ssd", "--log=error",
		fmt.Sprintf("--nocheck=standby,%d", exitAsleep), "--", device)
	var stdout limitedBuffer
	cmd.Stdout = &stdout
	exited := make(chan error, 1)
	go func() {
		err := cmd.Run()
		running.Delete(device)
		exited <- err
	}()
	select {
	case err = <-exited:
	case <-ctx.Done():
	}
	switch {
	case ctx.Err() != nil:
		return nil, 0, errNoResponse
	case stdout.full:
		return nil, 0, errors.New(notChecked(device, "smartctl's output is too long"))
	case cmd.ProcessState == nil || !cmd.ProcessState.Exited():
		return nil, 0, errors.New(notChecked(device, fmt.Sprintf("smartctl: %v", err)))
	}
	return stdout.data.Bytes(), cmd.ProcessState.ExitCode(), nil
}

func findProgram() (string, error) {
	for _, name := range programs {
		if path, err := exec.LookPath(name); err == nil {
			return path, nil
		}
	}
	return "", errNoProgram
}

// limitedBuffer refuses more than maxOutput bytes, which closes the writer's pipe.
type limitedBuffer struct {
	data bytes.Buffer
	full bool
}

func (b *limitedBuffer) Write(p []byte) (int, error) {
	if b.data.Len()+len(p) > maxOutput {
		b.full = true
		return 0, bytes.ErrTooLarge
	}
	return b.data.Write(p)
}
