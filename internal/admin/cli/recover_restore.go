package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

const (
	// restorePieceBytes is the size of the pieces in which a file is sent.
	restorePieceBytes = 256 << 10
	// stepDownMax is how long a metaserver may take to notice that etcd has lost the metadata.
	stepDownMax = 30 * time.Second
	// activeMax bounds the wait for a metaserver to serve the restored metadata.
	activeMax = time.Minute
)

// restoreOut describes a restore in JSON.
type restoreOut struct {
	*backupOut
	// Users is nil if the cluster has no certificate authority, or no metaserver has responded yet.
	Users *restoredUsersOut `json:"users,omitempty"`
	// Todo lists the volumes that need an administrator's attention, each with its remedy.
	Todo []string `json:"todo,omitempty"`
}

func (o *restoreOut) table(w io.Writer) {
	o.backupOut.table(w)
	if o.Users != nil {
		o.Users.table(w)
	}
	for _, text := range o.Todo {
		writeField(w, "To do", text)
	}
}

// restore sends the backup to a metaserver that has stepped down, and waits for the cluster to recover.
func (inv *invocation) restore(ctx context.Context, name string, older bool) (*restoreOut, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // only read
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	last, err := inv.offerBackup(ctx, f, older)
	if err != nil {
		return nil, err
	}
	o := &restoreOut{backupOut: newBackupOut(name, uint64(info.Size()), last.GetFile())}
	if inv.awaitActive(ctx) {
		o.Users, o.Todo = inv.restoredUsers(ctx), inv.awaitReconciled(ctx)
	}
	return o, nil
}

// offerBackup tries the metaservers in turn until one accepts the file. It returns a refusal by the active metaserver
// immediately, because that best explains why there is nothing to restore.
func (inv *invocation) offerBackup(ctx context.Context, f *os.File, older bool) (*metav1.RestoreReply, error) {
	if inv.Console {
		return nil, adminapi.ErrStream
	}
	addr := inv.Meta[0]
	stored := inv.Stored
	begun := time.Now()
	var refusal *callError // the last one before the timeout
	for i := 1; ; i++ {
		last, err := inv.restoreAt(ctx, addr, stored, f, older)
		if err == nil {
			return last, nil
		}
		active, standby := standbyOf(err)
		if !standby && status.Code(err) != codes.Unavailable && ctx.Err() == nil {
			return nil, err
		}
		if refusal == nil || ctx.Err() == nil {
			refusal = &callError{Text: fmt.Sprintf("no metaserver accepted the backup; last tried %s: %s", addr, status.Convert(err).Message()), Cause: err}
		}
		if time.Since(begun) > stepDownMax || ctx.Err() != nil {
			return nil, refusal
		}
		stored = false
		if active == "" || active == addr {
			active = inv.Meta[i%len(inv.Meta)]
			stored = inv.Stored
		}
		addr = active
		if wait.Sleep(ctx, retryPause) != nil {
			return nil, refusal
		}
	}
}

// standbyOf reports whether err is a standby's refusal, and returns the address of the active metaserver.
func standbyOf(err error) (active string, standby bool) {
	for _, d := range status.Convert(err).Details() {
		if n, ok := d.(*metav1.NotActive); ok {
			return n.GetActive(), true
		}
	}
	return "", false
}

// restoreAt sends the file to one metaserver and prints the progress of the restore. An address that was stored in the
// identity directory may belong to another cluster by now.
func (inv *invocation) restoreAt(ctx context.Context, addr string, stored bool, f *os.File, older bool) (last *metav1.RestoreReply, err error) {
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	client, err := metaclient.Dial([]string{addr}, metaclient.Options{Identity: inv.Identity, TLSOnly: stored})
	if err != nil {
		return nil, err
	}
	defer client.Close() //nolint:errcheck // nothing is lost
	stream, err := client.Admin().Restore(ctx)
	if err != nil {
		return nil, err
	}
	if err := sendBackup(stream.Send, f, older); err != nil {
		return nil, err
	}
	if err := stream.CloseSend(); err != nil {
		return nil, err
	}
	for reported := time.Now(); ; {
		r, err := stream.Recv()
		if errors.Is(err, io.EOF) && last != nil {
			return last, nil
		}
		if err != nil {
			return nil, err
		}
		last = r
		if time.Since(reported) > progressEvery {
			reported = time.Now()
			fmt.Fprintf(inv.Err, "%d of %d records restored\n", r.GetDone(), r.GetFile().GetRecords())
		}
	}
}

// sendBackup sends a file in pieces, at least one even if the file is empty. It returns nil if the server has closed
// the stream, because the response then carries the reason.
func sendBackup(f func(*metav1.RestoreRequest) error, file io.Reader, older bool) error {
	for sent := false; ; sent = true {
		piece := make([]byte, restorePieceBytes)
		n, err := io.ReadFull(file, piece)
		if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
			return err
		}
		if n == 0 && sent {
			return nil
		}
		if err := f(&metav1.RestoreRequest{Data: piece[:n], Older: older}); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// awaitActive waits for a metaserver to serve the restored metadata, and reports whether one does.
func (inv *invocation) awaitActive(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, activeMax)
	defer cancel()
	if _, err := inv.Admin.ListGateways(ctx, &metav1.ListGatewaysRequest{}); err != nil {
		inv.Err.Note("The metadata is restored, but no metaserver is active yet: see ashlar cluster status for the reason.")
		return false
	}
	return true
}

// restoredUsersOut is metav1.RestoredUsers in JSON.
type restoredUsersOut struct {
	Kept             []string `json:"kept"`
	Removed          []string `json:"removed"`
	PasswordsRemoved []string `json:"passwords_removed"`
}

func (o *restoredUsersOut) table(w io.Writer) {
	writeField(w, "Users that are back", format.List(o.Kept))
	if len(o.Removed) > 0 {
		writeField(w, "Users removed again", format.List(o.Removed)+" (removed, restricted or given a new token after the backup)")
	}
	if len(o.PasswordsRemoved) > 0 {
		writeField(w, "Passwords removed", format.List(o.PasswordsRemoved)+" (changed after the backup)")
	}
	writeField(w, "Revoked", "all sign-ins and machine tokens")
}

// restoredUsers returns the effect of the restore on the users.
func (inv *invocation) restoredUsers(ctx context.Context) *restoredUsersOut {
	reply, err := inv.Trust.ListUsers(ctx, &metav1.ListUsersRequest{})
	if err != nil {
		inv.Err.Note("Cannot list the restored users (%s). Check them with ashlar user list.", status.Convert(err).Message())
	}
	r := reply.GetRestored()
	if r == nil {
		return nil
	}
	return &restoredUsersOut{orEmpty(r.GetKept()), orEmpty(r.GetRemoved()), orEmpty(r.GetPasswordsRemoved())}
}

// reconcileMax bounds the wait for the restored volumes to be reconciled. The metaserver continues after the command
// exits.
const reconcileMax = 10 * time.Minute

// restoreAlarms are the alarms that a restore can leave for the administrator.
var restoreAlarms = []string{
	alarm.VolumeUnreconciled.ID, alarm.VolumeUnrecorded.ID, alarm.VolumeTruncated.ID, alarm.ImportUnknown.ID, alarm.VolumeDoubted.ID, alarm.VolumeGone.ID,
	alarm.DeletionUnknown.ID, alarm.HostsSuspended.ID,
}

// awaitReconciled waits until the restored volumes have been compared with their copysets, or the comparison is stuck.
// It returns what is left for the administrator to do.
func (inv *invocation) awaitReconciled(ctx context.Context) (todo []string) {
	ctx, cancel := context.WithTimeout(ctx, reconcileMax)
	defer cancel()
	w := work{Name: "the comparison of the volumes", Resume: "ashlar cluster status"}
	err := inv.follow(ctx, w, func(ctx context.Context) (progress, error) {
		volumes, err := inv.Admin.ListVolumes(ctx, &metav1.ListVolumesRequest{})
		if err != nil {
			return progress{}, err
		}
		status, err := inv.Admin.ClusterStatus(ctx, &metav1.ClusterStatusRequest{})
		if err != nil {
			return progress{}, err
		}
		total := len(volumes.GetVolumes())
		stuck := false
		left := len(slices.DeleteFunc(volumes.GetVolumes(), func(v *metav1.Volume) bool { return !v.GetReconciling() }))
		todo = nil
		for _, a := range status.GetAlarms() {
			if slices.Contains(restoreAlarms, a.GetId()) {
				todo = append(todo, a.GetText()+" "+a.GetRemedy())
				stuck = stuck || a.GetId() == alarm.VolumeUnreconciled.ID
			}
		}
		return progress{Text: fmt.Sprintf("%d of %d volumes compared with their copysets", total-left, total), Done: left == 0 || stuck}, nil
	})
	if err != nil {
		return []string{"The volumes are still being compared with their copysets: see ashlar cluster status."}
	}
	return todo
}
