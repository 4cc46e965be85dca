package metarpc

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"os"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metabackup"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// pieceBytes is the size of the pieces in which a file is sent.
const pieceBytes = 256 << 10

// RestoreProgress is the progress of a restore.
type RestoreProgress struct {
	Header metabackup.Header
	// Records is the number of records in the file, and Done the number stored so far.
	Records, Done int
}

// RestoreFunc restores a backup file and returns when its records are stored. older allows a file that is older than a
// known copy. tell is called with the progress.
type RestoreFunc func(ctx context.Context, file io.Reader, older bool, tell func(RestoreProgress)) error

// headerMessage converts the header of a backup file to its API message.
func headerMessage(h metabackup.Header, records int) *metav1.BackupFile {
	return &metav1.BackupFile{
		ClusterId: h.Cluster, Cluster: h.Name, TimeUnixMs: h.Time.UnixMilli(), Term: h.Term, Revision: h.Revision, Records: uint64(records),
	}
}

// pieces adapts a function to io.Writer.
type pieces func([]byte) error

func (f pieces) Write(p []byte) (int, error) {
	if err := f(p); err != nil {
		return 0, err
	}
	return len(p), nil
}

func (a *adminServer) Backup(_ *metav1.BackupRequest, stream grpc.ServerStreamingServer[metav1.BackupReply]) error {
	ctx := stream.Context()
	if err := termOf(ctx).Audit.Note(ctx); err != nil {
		return err
	}
	w := bufio.NewWriterSize(pieces(func(p []byte) error { return stream.Send(&metav1.BackupReply{Data: p}) }), pieceBytes)
	h, b, err := termOf(ctx).Backup(ctx, w)
	if errors.Is(err, metastore.ErrCompacted) {
		return status.Error(codes.Aborted, "the metadata has changed too much since the backup started: retry the backup")
	}
	if err == nil {
		err = w.Flush()
	}
	if err != nil {
		return err
	}
	return stream.Send(&metav1.BackupReply{File: headerMessage(h, b.Count())})
}

// Restore is the only call that is served outside a term, because there is no term without metadata.
func (a *adminServer) Restore(stream grpc.BidiStreamingServer[metav1.RestoreRequest, metav1.RestoreReply]) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	file := &received{next: stream.Recv, rest: first.GetData()}
	err = a.s.o.Restore(stream.Context(), file, first.GetOlder(), func(r RestoreProgress) {
		_ = stream.Send(&metav1.RestoreReply{File: headerMessage(r.Header, r.Records), Done: uint64(r.Done)}) // ctx is canceled if the caller is gone
	})
	var r *apierr.Error
	if errors.As(err, &r) {
		return rejection(r)
	}
	if _, ok := status.FromError(err); ok {
		return err
	}
	return status.Error(codes.Aborted, err.Error())
}

// received reads a file from the messages of a stream.
type received struct {
	next func() (*metav1.RestoreRequest, error)
	rest []byte
}

func (r *received) Read(p []byte) (int, error) {
	for len(r.rest) == 0 {
		m, err := r.next()
		if err != nil {
			return 0, err // io.EOF after the last piece
		}
		r.rest = m.GetData()
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

func (n *nodeServer) FetchRecords(r *metav1.FetchRecordsRequest, stream grpc.ServerStreamingServer[metav1.FetchRecordsReply]) error {
	f, name, ok := n.s.o.LatestBackup()
	if !ok || bytes.Equal(r.GetContent(), f.Content[:]) {
		return nil
	}
	file, err := os.Open(name)
	if errors.Is(err, os.ErrNotExist) {
		return status.Error(codes.Unavailable, "a newer copy has replaced this one: retry")
	}
	if err != nil {
		return err
	}
	defer file.Close() //nolint:errcheck // only read
	err = stream.Send(&metav1.FetchRecordsReply{File: &metav1.BackupFile{
		TimeUnixMs: f.Time.UnixMilli(), Term: f.Term, Revision: f.Revision, Content: f.Content[:], Size: uint64(f.Size),
	}})
	if err != nil {
		return err
	}
	w := pieces(func(p []byte) error { return stream.Send(&metav1.FetchRecordsReply{Data: p}) })
	_, err = io.CopyBuffer(w, struct{ io.Reader }{file}, make([]byte, pieceBytes))
	return err
}
