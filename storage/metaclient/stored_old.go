package metaclient

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// tooOldError is level.ErrTooOld as the error of a call.
type tooOldError struct{}

func (tooOldError) Error() string { return level.ErrTooOld.Error() }
func (tooOldError) Unwrap() error { return level.ErrTooOld }

// GRPCStatus lets package status read the error.
func (e tooOldError) GRPCStatus() *status.Status {
	return status.New(codes.FailedPrecondition, e.Error())
}

// askLevelWithoutTrailer is askLevel for a metaserver of release 0.6.0 or an earlier one, which does not send LevelKey.
// Two of its calls report the level and store nothing: CheckJoin to a machine with a certificate, and UpgradeStatus to
// anyone while the cluster is not closed. Release 0.6.0 has both.
func (c *Client) askLevelWithoutTrailer(ctx context.Context) (level.Level, error) {
	var joinErr error
	if c.id.Machine().ID != "" {
		reply, err := c.Trust().CheckJoin(ctx, &metav1.CheckJoinRequest{Identify: true})
		if err == nil || status.Code(err) == codes.Unimplemented {
			return level.Level(reply.GetLevel()), nil
		}
		joinErr = err // the machine may be leaving, or its connection may lack TLS
	}

	reply, err := c.Admin().UpgradeStatus(ctx, &metav1.UpgradeStatusRequest{})
	switch {
	case err == nil || status.Code(err) == codes.Unimplemented:
		return level.Level(reply.GetLevel()), nil
	case joinErr != nil:
		return 0, joinErr
	}
	return 0, err
}
