package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/imagefile"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/size"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// importBytes and importPieces bound one call of an import. importsAhead calls are under way.
	importBytes  = 2 << 20
	importPieces = 256
	importsAhead = 4
	// importPatience outlasts a stall of the cluster, because an import that fails has to begin anew.
	importPatience = 5 * time.Minute
	// progressEvery is the time between two lines of progress.
	progressEvery = 2 * time.Second
)

// call makes one call of a lasting command.
func call[Q, A, O any](ctx context.Context, s *session, method func(context.Context, Q, ...O) (A, error), q Q) (A, error) {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	return method(ctx, q)
}

// importVolume makes a volume with the content of an image. After a failure it deletes the volume. With patient, each
// step after the first has importPatience.
func (s *session) importVolume(ctx context.Context, q *metav1.CreateVolumeRequest, o imagefile.Options, patient bool) (*metav1.Volume, error) {
	o.Idle, o.Note = s.Timeout, s.Err.Note
	im, err := imagefile.Open(ctx, o)
	if err != nil {
		return nil, err
	}
	defer im.Close()
	switch block := int64(max(q.GetLogicalBlock(), 1)); {
	case q.GetSize() == 0 && im.Size < 0:
		return nil, fmt.Errorf("%s does not tell its size: give --size", im.Name)
	case q.GetSize() == 0:
		q.Size = uint64((im.Size + block - 1) / block * block)
	case im.Size > 0 && uint64(im.Size) > q.GetSize():
		return nil, fmt.Errorf("%s has %s, which is more than --size: leave that out", im.Name, size.Text(uint64(im.Size)))
	}
	v, err := call(ctx, s, s.Admin.BeginImport, q)
	if err != nil {
		return nil, err
	}
	if patient {
		s.Timeout = importPatience
	}
	written, err := s.fill(ctx, v, im)
	if err != nil {
		s.discard(ctx, v)
		return nil, err
	}
	whole, err := call(ctx, s, s.Admin.FinishImport, &metav1.FinishImportRequest{VolumeId: v.GetId()})
	if err != nil { // the volume may be whole, and in use
		s.Err.Note("All data are written. If ashlar volume show %s says preparing, delete the volume and import it again", v.GetName())
		return nil, err
	}
	whole.Allocated = uint64(written) // the metaserver learns it with the next heartbeats
	return whole, nil
}

// discard deletes the volume of an import that has failed, unless another one has its name by now.
func (s *session) discard(ctx context.Context, v *metav1.Volume) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), discardMax)
	defer cancel()
	now, err := s.Admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: v.GetName()})
	if err == nil && now.GetId() == v.GetId() {
		_, err = s.Admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: v.GetName(), Now: true})
	}
	if err != nil && status.Code(err) != codes.NotFound {
		s.Err.Note("The unfinished volume stays: ashlar volume delete %s", v.GetName())
	}
}

// discardMax bounds that deletion.
const discardMax = 5 * time.Second

// fill writes the data of an image, several pieces at a time, and tells the progress. It returns the bytes that it has written.
func (s *session) fill(ctx context.Context, v *metav1.Volume, im *imagefile.Image) (int, error) {
	g, inner := errgroup.WithContext(ctx)
	g.SetLimit(importsAhead)
	began, written := time.Now(), 0
	for told := began; inner.Err() == nil; {
		pieces, err := im.Next(importBytes)
		switch {
		case errors.Is(err, io.EOF):
			return written, g.Wait()
		case err == nil && uint64(im.At()) > v.GetSize():
			err = fmt.Errorf("%s has more than %s: give a larger --size", im.Name, size.Text(v.GetSize()))
		}
		if err != nil {
			_ = g.Wait() // the image's error is the cause
			return 0, err
		}
		for part := range slices.Chunk(pieces, importPieces) {
			q := &metav1.WriteImportRequest{VolumeId: v.GetId()}
			for _, p := range part {
				q.Pieces, written = append(q.Pieces, &metav1.ImportPiece{Offset: uint64(p.Offset), Data: p.Data, Crcs: layout.AppendCRCs(nil, p.Data, 0)}), written+len(p.Data)
			}
			g.Go(func() error {
				_, err := call(inner, s, s.Admin.WriteImport, q)
				return err
			})
		}
		if now := time.Now(); now.Sub(told) >= progressEvery {
			all := v.GetSize()
			if im.Size > 0 {
				all = uint64(im.Size)
			}
			s.Err.Note("at %s of %s (%.0f %%), %s written, %s/s", size.Text(uint64(im.At())), size.Text(all), 100*float64(im.At())/float64(all),
				size.Text(uint64(written)), size.Text(uint64(float64(written)/now.Sub(began).Seconds())))
			told = now
		}
	}
	return written, cmp.Or(g.Wait(), ctx.Err())
}
