package nodes

import (
	"context"
	"io"

	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/format"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/verb"
)

// restoredUsersOut is metav1.RestoredUsers in JSON.
type restoredUsersOut struct {
	Kept             []string `json:"kept"`
	Removed          []string `json:"removed"`
	PasswordsRemoved []string `json:"passwords_removed"`
}

func (o *restoredUsersOut) table(w io.Writer) {
	verb.WriteField(w, "Users that are back", format.List(o.Kept))
	if len(o.Removed) > 0 {
		verb.WriteField(w, "Users removed again", format.List(o.Removed)+" (removed or given a new token after the backup)")
	}
	if len(o.PasswordsRemoved) > 0 {
		verb.WriteField(w, "Passwords removed", format.List(o.PasswordsRemoved)+" (changed after the backup)")
	}
	verb.WriteField(w, "Revoked", "all sign-ins and machine tokens")
}

// restoredUsers asks what the restore did with the users.
func (s *session) restoredUsers(ctx context.Context) *restoredUsersOut {
	reply, err := s.Trust.ListUsers(ctx, &metav1.ListUsersRequest{})
	if err != nil {
		s.Err.Note("The restored users cannot be listed (%s). Check them with ashlar user list.", status.Convert(err).Message())
	}
	r := reply.GetRestored()
	if r == nil {
		return nil
	}
	return &restoredUsersOut{verb.OrEmpty(r.GetKept()), verb.OrEmpty(r.GetRemoved()), verb.OrEmpty(r.GetPasswordsRemoved())}
}
