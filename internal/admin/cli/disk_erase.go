package cli

import (
	"context"
	"fmt"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

const keepDataUsage = "do not erase the drive after its data has moved"

// withKeepData returns a command that removes a disk, with --keep-data if it is set.
func withKeepData(command string, keepData bool) string {
	if keepData {
		return command + " --keep-data"
	}
	return command
}

// erasure is what a command knows about the erasure of a removed disk's drive, which the disk agent carries out.
type erasure struct {
	disk     uint64
	keepData bool
	// planned means that the cluster has last said that it erases the drive.
	planned bool
	// state is nil unless the agent has reported it.
	state *metav1.DriveErasure
}

// follow waits for the end of a planned erasure, or until it has not run for releaseWait. It prints the progress on stderr.
func (e *erasure) follow(ctx context.Context, inv *invocation) error {
	w := work{Name: fmt.Sprint("the erasure of disk ", e.disk), Resume: fmt.Sprint("ashlar disk remove ", e.disk), Start: progress{Done: !e.planned}}
	ran := time.Now()
	return inv.follow(ctx, w, func(ctx context.Context) (progress, error) {
		list, err := inv.Admin.ListDisks(ctx, &metav1.ListDisksRequest{})
		if err != nil {
			return progress{}, err
		}
		if d := diskWithID(list, e.disk); d != nil {
			e.planned = d.GetErase()
		}
		e.state = apistate.ErasureOf(list, e.disk)
		switch e.state.GetState() {
		case apistate.OrderDone, apistate.OrderFailed:
			return progress{Done: true}, nil
		case apistate.OrderRunning:
			ran = time.Now()
			done := format.RoundedSize(e.state.GetDoneBytes())
			text := fmt.Sprintf("erasing %s of %s, %s of %s done", e.state.GetDevice(), e.state.GetMachine(), done, format.RoundedSize(e.state.GetTotalBytes()))
			return progress{Stage: "erasing", Text: text, Position: done}, nil
		}
		return progress{Done: !e.planned || time.Since(ran) > releaseWait}, nil
	})
}

func (e *erasure) done() bool { return e.state.GetState() == apistate.OrderDone }

// text says whether the drive was erased, after a sentence about its disk.
func (e *erasure) text() string {
	const notErased = "It was not erased, so it may still have data of volumes"
	switch reason := e.state.GetError(); {
	case e.done():
		return "Its drive is erased."
	case e.state.GetState() == apistate.OrderFailed:
		return notErased + ": " + reason + "."
	case e.planned && reason != "":
		return fmt.Sprintf("It is not erased yet, because %s. To follow the erasure: ashlar disk remove %d", reason, e.disk)
	case e.planned:
		return fmt.Sprintf("It is not erased yet. The disk agent of its machine does that (systemctl status ashlar-disks). To follow the erasure: ashlar disk remove %d", e.disk)
	case e.keepData:
		return notErased + "."
	}
	return notErased + ". Ashlar erases only a drive that it has formatted and that works until its data has moved, and none during an upgrade."
}
