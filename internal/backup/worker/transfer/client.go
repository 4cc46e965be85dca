package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	workerv1 "github.com/ashlar-storage/ashlar/api/worker/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/replicas"
	"github.com/ashlar-storage/ashlar/internal/base/bulkcodec"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// metaserverCalls is the number of calls with data that are in flight to the metaserver. It times out each after 4 s.
	metaserverCalls = 4
	// refusalsMax is the number of new tickets for one call, after which the worker is at fault.
	refusalsMax = 3
)

// ClientOptions configure a Client.
type ClientOptions struct {
	Admin metav1.AdminClient
	// Identity verifies the certificates of workers. It may be nil.
	Identity *trust.Identity
	// Volume is the id of the volume. Cut is the snapshot of an export, or 0 for an import.
	Volume, Cut uint64
	// Timeout bounds each attempt of a call.
	Timeout time.Duration
	// NoWorkers, if not empty, is the reason why workers cannot be used.
	NoWorkers string
	// Fallback is called with the reason when the data first has to pass through the metaserver.
	Fallback func(reason string)
}

// Client makes the calls of one export or import to a worker. It moves on to the next worker if that fails, and uses the
// metaserver if none is left. It is safe for concurrent use.
type Client struct {
	o     ClientOptions
	route *router
	// metaserver holds a token for each call with data to the metaserver.
	metaserver chan struct{}
}

// NewClient returns a Client. It connects on first use.
func NewClient(o ClientOptions) *Client {
	return &Client{o: o, route: newRouter(o), metaserver: make(chan struct{}, metaserverCalls)}
}

// Close closes the connection. No call may be in progress or follow.
func (c *Client) Close() { c.route.close() }

// Read is like Admin.ReadSnapshot. It uses buffer for the data if it can. The caller verifies the checksums.
func (c *Client) Read(ctx context.Context, ranges []*metav1.Change, buffer []byte) (data []byte, crcs []uint32, err error) {
	q := &workerv1.ReadRequest{}
	for _, r := range ranges {
		q.Ranges = append(q.Ranges, &workerv1.Range{Offset: r.GetOffset(), Length: uint64(replicas.WholeBlocks(int64(r.GetLength())))})
	}
	err = c.do(ctx, func(ctx context.Context, w workerv1.TransferClient) error {
		stream, err := w.Read(ctx, q)
		if err != nil {
			return err
		}
		in := &bulkcodec.In{Data: buffer, Rest: &workerv1.ReadReply{}}
		if err := stream.RecvMsg(in); err != nil {
			return err
		}
		last, err := stream.Recv()
		data = in.Data
		crcs = last.GetCrcs()
		return err
	}, func(ctx context.Context) error {
		a, err := c.o.Admin.ReadSnapshot(ctx, &metav1.ReadSnapshotRequest{VolumeId: c.o.Volume, Cut: c.o.Cut, Ranges: ranges})
		data, crcs = a.GetData(), a.GetCrcs()
		return err
	})
	return data, crcs, err
}

// Write is like Admin.WriteImport. The data of the pieces must not change afterwards, because a failed attempt may still
// be sending it.
func (c *Client) Write(ctx context.Context, pieces []*metav1.ImportPiece) error {
	q := &workerv1.WriteRequest{}
	data := mem.BufferSlice{}
	for _, p := range pieces {
		q.Ranges = append(q.Ranges, &workerv1.Range{Offset: p.GetOffset(), Length: uint64(len(p.GetData()))})
		q.Crcs, data = append(q.Crcs, p.GetCrcs()...), append(data, mem.SliceBuffer(p.GetData()))
	}
	return c.do(ctx, func(ctx context.Context, w workerv1.TransferClient) error {
		stream, err := w.Write(ctx)
		if err != nil {
			return err
		}
		if err := stream.SendMsg(&bulkcodec.Out{Data: data, Rest: q}); err != nil && !errors.Is(err, io.EOF) { // the reply has the cause
			return err
		}
		_, err = stream.CloseAndRecv()
		return err
	}, func(ctx context.Context) error {
		_, err := c.o.Admin.WriteImport(ctx, &metav1.WriteImportRequest{VolumeId: c.o.Volume, Pieces: pieces})
		return err
	})
}

// do makes a call at a worker, or else at the metaserver. Only errors of the metaserver are returned, so they are the
// same on both paths.
func (c *Client) do(ctx context.Context, atWorker func(context.Context, workerv1.TransferClient) error, atMetaserver func(context.Context) error) error {
	for refusals := 0; ; {
		r, err := c.route.current(ctx)
		if err != nil {
			return err
		}
		if r.worker == nil {
			return c.viaMetaserver(ctx, atMetaserver)
		}
		call, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(ctx, ticketKey, r.ticket), c.o.Timeout)
		err = atWorker(call, workerv1.NewTransferClient(r.worker.conn))
		cancel()
		if err == nil || ctx.Err() != nil {
			return ctx.Err()
		}
		reason := fmt.Sprintf("the worker at %s failed (%s)", r.worker.address, status.Convert(err).Message())
		switch code := status.Code(err); {
		case code == codes.Unauthenticated && refusals < refusalsMax:
			refusals++
			c.route.refused(r.ticket)
		case code == codes.Aborted: // a disk has no space, which the metaserver shows in the status
			return c.viaMetaserver(ctx, atMetaserver)
		case code == codes.FailedPrecondition: // the worker is at fault only if the metaserver can serve the call
			if err = c.viaMetaserver(ctx, atMetaserver); err == nil {
				c.route.failed(r.worker, reason)
			}
			return err
		default:
			c.route.failed(r.worker, reason)
		}
	}
}

func (c *Client) viaMetaserver(ctx context.Context, f func(context.Context) error) error {
	select {
	case c.metaserver <- struct{}{}:
		defer func() { <-c.metaserver }()
	case <-ctx.Done():
		return ctx.Err()
	}
	ctx, cancel := context.WithTimeout(ctx, c.o.Timeout)
	defer cancel()
	return f(ctx)
}

// callOptions are those of every call to a worker.
func callOptions() grpc.DialOption {
	return grpc.WithDefaultCallOptions(grpc.ForceCodecV2(bulkcodec.Codec{}), grpc.MaxCallRecvMsgSize(messageMax))
}
