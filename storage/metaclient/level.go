package metaclient

import (
	"context"
	"strconv"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// LevelKey is the key in the gRPC trailer of a response under which the active metaserver gives the cluster's feature level.
const LevelKey = "ashlar-level"

// entryMethods are the calls with which a gateway or a worker begins to take part in a cluster. None is sent before
// CheckLevel has succeeded. A chunkserver calls CheckLevel itself, because it may start without a metaserver.
var entryMethods = map[string]bool{
	metav1.Node_RegisterGateway_FullMethodName:            true,
	metav1.Node_RegisterUnannouncedGateway_FullMethodName: true,
	metav1.Node_ReportWorker_FullMethodName:               true,
	metav1.Node_ClaimWork_FullMethodName:                  true,
	metav1.Node_ResolveTransfer_FullMethodName:            true,
}

// CheckLevel returns nil once a metaserver has reported level.Oldest or a higher level. For a lower one, the error wraps
// level.ErrTooOld and has the gRPC code FailedPrecondition. The check leaves no record in the cluster. It follows the
// active metaserver until it gets a response or ctx is done.
func (c *Client) CheckLevel(ctx context.Context) error {
	if c.Level() != 0 {
		return nil
	}

	l, err := c.askLevel(ctx)
	if err != nil {
		return err
	}
	if l < level.Oldest {
		return tooOldError{}
	}
	c.level.Store(uint32(l))
	return nil
}

// Level returns the feature level that CheckLevel has accepted, or 0. The cluster's level may have risen since.
func (c *Client) Level() level.Level { return level.Level(c.level.Load()) }

// askLevel returns the cluster's feature level, or 0 if the active metaserver cannot report it.
func (c *Client) askLevel(ctx context.Context) (level.Level, error) {
	// Every daemon may ask about volume 0, which does not exist.
	var trailer metadata.MD
	_, err := c.Node().ShowReservations(ctx, &metav1.ShowReservationsRequest{}, grpc.Trailer(&trailer))
	if values := trailer.Get(LevelKey); len(values) == 1 {
		l, err := strconv.ParseUint(values[0], 10, 32)
		return level.Level(l), err
	}
	if !active(err) && status.Code(err) != codes.Unimplemented {
		return 0, err
	}
	return c.askLevelWithoutTrailer(ctx)
}
