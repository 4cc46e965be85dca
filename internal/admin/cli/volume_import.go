package cli

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/imagefile"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/base/iolock"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// importBytes and importPieces limit one write call of an import. importsAhead is the number of calls in flight.
	importBytes  = 2 << 20
	importPieces = 256
	importsAhead = 12
	// importStepTimeout is long enough to ride out a cluster stall, because a failed import has to start over.
	importStepTimeout = 5 * time.Minute
	// An import that waits for space retries a write every spaceRetryEvery, and says so every spaceNoteEvery.
	spaceRetryEvery, spaceNoteEvery = 2 * time.Second, 5 * time.Minute
)

// callWithTimeout makes one call of a long-running command, bounded by --timeout.
func callWithTimeout[Q, A, O any](ctx context.Context, inv *invocation, method func(context.Context, Q, ...O) (A, error), q Q) (A, error) {
	ctx, cancel := context.WithTimeout(ctx, inv.Timeout)
	defer cancel()
	return method(ctx, q)
}

// sha256Flag is a flag whose value is a SHA-256 checksum.
type sha256Flag []byte

// Set and String implement pflag.Value.
func (f *sha256Flag) Set(text string) error {
	sum, err := hex.DecodeString(strings.TrimPrefix(strings.ToLower(strings.TrimSpace(text)), "sha256:"))
	if err != nil || len(sum) != sha256.Size {
		return errors.New("expected the 64 hexadecimal digits that sha256sum prints, without the file name")
	}
	*f = sum
	return nil
}

func (f *sha256Flag) String() string { return hex.EncodeToString(*f) }

// Type implements pflag.Value.
func (f *sha256Flag) Type() string { return "sha256" }

// importFlags adds the flags that describe an image.
func importFlags(c *cobra.Command, o *imagefile.Options) {
	c.Flags().StringVar(&o.From, "from", "", "import the disk image at `FILE|URL`, or - for stdin; it may be compressed, or in a tar or OVA file; or an iscsi:// URL")
	c.Flags().StringVar(&o.Format, "format", "", "image `FORMAT`, if its name lacks it: raw, qcow2, vmdk, vhd, vhdx, vdi or ova, or with compression as in raw.gz")
	c.Flags().BoolVar(&o.Force, "force", false, "import a raw disk that is shorter than its partitions or file system")
	c.Flags().Var((*sha256Flag)(&o.SHA256), "sha256", "expected SHA-256 `CHECKSUM` of the image as downloaded, before it is unpacked")
}

// chooseBlockSize sets the logical block size to that of the image, unless the user specified one.
func (inv *invocation) chooseBlockSize(q *metav1.CreateVolumeRequest, im *imagefile.Image, given bool) error {
	switch block := uint32(im.BlockSize()); {
	case block == 0 || block == q.GetLogicalBlock():
	case given:
		inv.Err.Note("%s has blocks of %d bytes: with --block-size %d, hosts will not find its partitions", im.Name, block, q.GetLogicalBlock())
	case block != 512 && block != layout.BlockSize:
		return fmt.Errorf("%s has blocks of %d bytes, which a volume cannot have. If it has no partition table, specify --block-size 512", im.Name, block)
	default:
		q.LogicalBlock = block
		inv.Err.Note("%s has blocks of %d bytes: using --block-size %[2]d. QEMU's own iSCSI driver can abort with that size, so attach the volume to its host instead",
			im.Name, block)
	}
	return nil
}

// importVolume creates a volume from an image, and deletes it if writing the image fails. Unless --timeout is set, each
// step after the first is bounded by importStepTimeout.
func (inv *invocation) importVolume(ctx context.Context, q *metav1.CreateVolumeRequest, o imagefile.Options, flags *pflag.FlagSet) (*metav1.Volume, error) {
	o.Idle = inv.Timeout
	o.Note = inv.Err.Note
	o.ProgressEvery = progressEvery
	o.VolumeSize = q.GetSize()
	im, err := imagefile.Open(ctx, o)
	if err != nil {
		return nil, err
	}
	defer im.Close()
	if err := inv.chooseBlockSize(q, im, flags.Changed("block-size")); err != nil {
		return nil, err
	}
	block := int64(max(q.GetLogicalBlock(), 1))
	switch {
	case q.GetSize() == 0 && im.Size < 0:
		return nil, fmt.Errorf("the size of %s is unknown: specify --size", im.Name)
	case q.GetSize() == 0:
		q.Size = uint64((im.Size + block - 1) / block * block)
	case im.Size > 0 && uint64(im.Size) > q.GetSize():
		return nil, fmt.Errorf("%s is %s, which exceeds --size: omit --size", im.Name, format.Size(uint64(im.Size)))
	}
	q.ImportBytes = im.DataBytes()
	v, err := callWithTimeout(ctx, inv, inv.Admin.BeginImport, q)
	if err != nil {
		return nil, err
	}
	space := &spaceWait{inv: inv, volume: v.GetName(), limited: flags.Changed("timeout")}
	if !space.limited {
		inv.Timeout = importStepTimeout
	}
	written, err := inv.writeImage(ctx, v, im, space)
	if err != nil {
		inv.discardImport(ctx, v)
		return nil, err
	}
	if im.Size < 0 && uint64(im.At()) < v.GetSize() {
		inv.Err.Note("%s ended after %d bytes (%s): the rest of the volume reads as zeroes", im.Name, im.At(), format.Size(uint64(im.At())))
	}
	whole, err := callWithTimeout(ctx, inv, inv.Admin.FinishImport, &metav1.FinishImportRequest{VolumeId: v.GetId()})
	if err != nil { // the volume may be complete and in use, so keep it
		inv.Err.Note("All data was written. If ashlar volume show %s reports the state preparing, delete the volume and import it again", v.GetName())
		return nil, err
	}
	whole.Allocated = uint64(written) // the metaserver learns this only from the next heartbeats
	return whole, nil
}

// discardImport deletes the volume of a failed import, unless its name now belongs to another volume.
func (inv *invocation) discardImport(ctx context.Context, v *metav1.Volume) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), discardMax)
	defer cancel()
	now, err := inv.Admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: v.GetName()})
	if err == nil && now.GetId() == v.GetId() {
		_, err = inv.Admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: v.GetName(), Now: true})
	}
	if err != nil && status.Code(err) != codes.NotFound {
		inv.Err.Note("The incomplete volume could not be deleted. Run: ashlar volume delete %s", v.GetName())
	}
}

// discardMax bounds discardImport.
const discardMax = 5 * time.Second

// spaceWait makes the writes of an import wait for space. It is safe for concurrent use.
type spaceWait struct {
	inv    *invocation
	volume string
	// limited means that --timeout bounds the wait.
	limited bool
	// mu is held by the one write that is being retried, and guards noted.
	mu    iolock.Mutex
	noted time.Time
}

// retry repeats a write until the disks have space for it.
func (w *spaceWait) retry(ctx context.Context, write func() error) error {
	err := write()
	if status.Code(err) != codes.ResourceExhausted {
		return err
	}
	began := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	for ctx.Err() == nil {
		if err = write(); status.Code(err) != codes.ResourceExhausted || w.limited && time.Since(began) >= w.inv.Timeout {
			return err
		}
		if time.Since(w.noted) >= spaceNoteEvery {
			w.noted = time.Now()
			w.inv.Err.Note("%s. Free some space (ashlar cluster space), or cancel the import (Ctrl-C, or ashlar volume delete %s)",
				status.Convert(err).Message(), w.volume)
		}
		_ = wait.Sleep(ctx, spaceRetryEvery)
	}
	return ctx.Err()
}

// writeImage writes an image's data with several calls in flight, and prints the progress. It returns the number of
// bytes written.
func (inv *invocation) writeImage(ctx context.Context, v *metav1.Volume, im *imagefile.Image, space *spaceWait) (int, error) {
	to := inv.newTransfer(v.GetId(), 0)
	defer to.Close()
	g, inner := errgroup.WithContext(ctx)
	g.SetLimit(importsAhead)
	began := time.Now()
	written := 0
	for reported := began; inner.Err() == nil; {
		pieces, err := im.Next(importBytes)
		switch {
		case errors.Is(err, io.EOF):
			return written, g.Wait()
		case err == nil && uint64(im.At()) > v.GetSize():
			err = fmt.Errorf("%s is larger than %s: specify a larger --size", im.Name, format.Size(v.GetSize()))
		}
		if err != nil {
			_ = g.Wait() // the image's error is the cause
			return 0, err
		}
		for part := range slices.Chunk(pieces, importPieces) {
			var q []*metav1.ImportPiece
			for _, p := range part {
				q = append(q, &metav1.ImportPiece{Offset: uint64(p.Offset), Data: p.Data, Crcs: layout.AppendCRCs(nil, p.Data, 0)})
				written += len(p.Data)
			}
			g.Go(func() error { return space.retry(inner, func() error { return to.Write(inner, q) }) })
		}
		if now := time.Now(); now.Sub(reported) >= progressEvery {
			all := v.GetSize()
			if im.Size > 0 {
				all = uint64(im.Size)
			}
			inv.Err.Note("at %s of %s (%.0f %%), %s written, %s/s", format.Size(uint64(im.At())), format.Size(all), 100*float64(im.At())/float64(all),
				format.Size(uint64(written)), format.Size(uint64(float64(written)/now.Sub(began).Seconds())))
			reported = now
		}
	}
	return written, cmp.Or(g.Wait(), ctx.Err())
}
