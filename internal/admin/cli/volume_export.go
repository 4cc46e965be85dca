package cli

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"iter"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/imagefile"
	"github.com/ashlar-storage/ashlar/internal/backup/worker/transfer"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// exportReadRanges and exportReadBytes limit one read. They match the limits of workers and metaservers.
	exportReadRanges = 256
	exportReadBytes  = 4 << 20
	// exportGapMax is the largest hole that is read along with the data around it, which is faster than two reads.
	exportGapMax = 64 << 10
	// exportReadsAhead is the number of reads in flight.
	exportReadsAhead = 8
)

const exportHelp = `Export a volume or a snapshot to a raw image.

FILE is a new sparse file, a block device, or - for stdout. Without @NAME, the
command takes a snapshot of the volume, and deletes it when it ends.

Every block is verified against the checksum stored when a host wrote it. A file
is written to FILE.part and renamed when it is complete. To resume the export of
a named snapshot, run the same command again. Exports are throttled in favor of
host I/O. The data passes through a worker, or through the metaserver if no
worker can be reached.

The export fails if part of the snapshot was lost in a salvage. To rescue the
rest, use --zero-lost.`

// exportOut is the result of an export in JSON.
type exportOut struct {
	Snapshot  string `json:"snapshot"`
	File      string `json:"file"`
	SizeBytes uint64 `json:"size_bytes"`
	// ReadBytes is the amount that this run read from the cluster. ResumedBytes is the offset at which it started.
	ReadBytes    int64 `json:"read_bytes"`
	ResumedBytes int64 `json:"resumed_bytes"`
	// Lost describes the lost blocks that were exported as zeroes.
	Lost *lostOut `json:"lost,omitempty"`
}

// exportSink receives the data of an export, in order.
type exportSink interface {
	// put writes data at offset. The gap since the previous write reads as zeroes. crcs is nil, or has the verified
	// checksums of the whole blocks.
	put(offset int64, data []byte, crcs []uint32) error
	// end is called after the last put.
	end() error
}

func volumeExport() *cobra.Command {
	var force, zeroLost bool
	c := newCommand("export VOLUME[@NAME] FILE", "Export a volume or a snapshot to a raw image", cobra.ExactArgs(2),
		func(ctx context.Context, inv *invocation, args []string) error {
			return exportVolume(ctx, inv, args[0], args[1], force, zeroLost)
		})
	c.Long = exportHelp + "\n\n" + latestSnapshotHelp
	c.Example = "  ashlar volume export vm-1 vm-1.raw\n  ashlar volume export vm-1@monday /dev/sdx --force\n" +
		"  ashlar volume export vm-1@monday - | zstd > vm-1.raw.zst"
	c.Flags().BoolVar(&force, "force", false, "overwrite the file or block device, and start over if FILE.part cannot be resumed")
	c.Flags().BoolVar(&zeroLost, "zero-lost", false, "write zeroes in place of blocks that were lost in a salvage, and list them")
	markLongRunning(c)
	return c
}

// exportVolume exports source, which is VOLUME or VOLUME@NAME.
func exportVolume(ctx context.Context, inv *invocation, source, file string, force, zeroLost bool) error {
	toDevice := file != "-" && isBlockDevice(file)
	if err := imagefile.CheckRawName(file); err != nil && !toDevice {
		return err
	}
	temporary := !strings.Contains(source, "@")
	if temporary {
		var stop context.CancelFunc
		ctx, stop = untilHangup(ctx)
		defer stop()
		taken, remove, err := inv.takeExportSnapshot(ctx, source)
		if err != nil {
			return err
		}
		defer remove()
		source = taken
	}
	volume, name, err := parseSnapshotName(source)
	if err != nil {
		return err
	}
	m, err := findSnapshot(ctx, inv, volume, name)
	if err != nil {
		return err
	}
	release, err := holdSnapshot(ctx, inv, m)
	if err != nil {
		return err
	}
	defer release()
	x := &exporter{inv: inv, m: m, zeroLost: zeroLost, temporary: temporary}
	x.out = exportOut{Snapshot: volume + "@" + m.GetName(), File: file, SizeBytes: m.GetSize()}
	if err := x.checkLost(ctx); err != nil {
		return err
	}
	switch {
	case file == "-":
		err = x.toStream(ctx)
		inv.Out = inv.Err
	case toDevice:
		err = inv.overwriteDevice(ctx, file, int64(m.GetSize()), x.logicalBlock(ctx), force, x.copy)
	default:
		err = x.toFile(ctx, force)
	}
	if err != nil {
		return err
	}
	x.noteImport(ctx)
	if x.out.Lost != nil && temporary {
		inv.Err.Note("The image has zeroes in place of the lost ranges.")
	} else if x.out.Lost != nil {
		inv.Err.Note("The image has zeroes in place of the lost ranges. To list all of them: ashlar volume diff %s --to %s", volume, m.GetName())
	}
	return inv.Print(x.out, func(w io.Writer) {
		writeRow(w, fmt.Sprintf("snapshot %s exported: %s, of which %s were read", source, format.Size(m.GetSize()), format.Size(uint64(x.out.ReadBytes))))
		x.out.Lost.write(w)
	})
}

// untilHangup returns a context that also ends when the terminal closes, which would otherwise kill the process before it cleans up.
func untilHangup(ctx context.Context) (context.Context, context.CancelFunc) {
	if signal.Ignored(syscall.SIGHUP) { // nohup
		return context.WithCancel(ctx)
	}
	return signal.NotifyContext(ctx, syscall.SIGHUP)
}

// takeExportSnapshot takes a snapshot for one export. It returns VOLUME@NAME, and the function that deletes the snapshot.
func (inv *invocation) takeExportSnapshot(ctx context.Context, volume string) (snapshot string, remove func(), err error) {
	v, err := callWithTimeout(ctx, inv, inv.Admin.ShowVolume, &metav1.ShowVolumeRequest{Name: volume})
	if err != nil {
		return "", nil, err
	}
	volumes := []string{fmt.Sprintf("naa:%x", v.GetNaa())} // the volume may be renamed during the export
	name := "export-" + strings.ToLower(rand.Text()[:8])
	snapshot = volume + "@" + name
	remove = func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), inv.Timeout)
		defer cancel()
		_, err := inv.Admin.DeleteSnapshot(ctx, &metav1.DeleteSnapshotRequest{Volumes: volumes, Name: name})
		if err != nil && status.Code(err) != codes.NotFound {
			inv.Err.Note("The snapshot of this export may be left (%s). To delete it: ashlar volume snapshot delete %s", status.Convert(err).Message(), snapshot)
		}
	}
	if _, err := callWithTimeout(ctx, inv, inv.Admin.CreateSnapshot, &metav1.CreateSnapshotRequest{Volumes: volumes, Name: name}); err != nil {
		if ctx.Err() != nil || status.Code(err) == codes.DeadlineExceeded { // it may have been taken
			remove()
		}
		return "", nil, err
	}
	inv.Err.Note("Exporting the snapshot %s, which is deleted afterwards.", snapshot)
	return snapshot, remove, nil
}

// exporter copies one snapshot.
type exporter struct {
	inv *invocation
	m   *metav1.Snapshot
	out exportOut
	// zeroLost exports lost blocks as zeroes.
	zeroLost bool
	// temporary means that the snapshot ends with the command, so that no later run can resume.
	temporary bool
	// source makes the reads, and buffers holds the memory of those that have been written.
	source  *transfer.Client
	buffers chan []byte
}

func (x *exporter) toStream(ctx context.Context) error {
	if isTerminal(x.inv.Out) {
		return errors.New("standard output is a terminal: export to a file or a pipe")
	}
	return x.copy(ctx, &streamSink{w: x.inv.Out, size: int64(x.m.GetSize())})
}

func (x *exporter) toFile(ctx context.Context, force bool) error {
	f, err := openPartFile(ctx, x.out.File, x.m, force)
	if err != nil {
		return err
	}
	defer f.close()
	x.out.ResumedBytes = f.mark.Done
	if f.mark.Done > 0 {
		x.inv.Err.Note("%s is intact: resuming after the first %s", f.name, format.Size(uint64(f.mark.Done)))
	}
	switch err = x.copy(ctx, f); {
	case err == nil:
	case f.mark.Done == 0, x.temporary, errors.Is(err, errRangeOrder): // after the last, the partial file may have gaps
		f.discard()
	case f.save() == nil:
		x.inv.Err.Note("%s contains the first %s: run the same command again to resume", f.name, format.Size(uint64(f.mark.Done)))
	}
	return err
}

// exportRead is one read call. Once done is closed, data and crcs, or err, hold the result.
type exportRead struct {
	ranges []changedRange
	done   chan struct{}
	data   []byte
	crcs   []uint32
	err    error
	// buffer is memory for data.
	buffer []byte
}

// copy reads the snapshot from x.out.ResumedBytes onwards, with several reads in flight, and writes it to the sink in
// order. Errors are taken in order too, so everything before the first one is written.
func (x *exporter) copy(ctx context.Context, to exportSink) error {
	x.source = x.inv.newTransfer(x.m.GetVolumeId(), x.m.GetCut())
	x.buffers = make(chan []byte, exportReadsAhead+1)
	defer x.source.Close()
	g, ctx := errgroup.WithContext(ctx)
	reads := make(chan *exportRead, exportReadsAhead-1)
	g.Go(func() error {
		defer close(reads)
		for ranges, err := range splitReads(x.ranges(ctx), x.out.ResumedBytes) {
			r := &exportRead{ranges: ranges, done: make(chan struct{}), err: err}
			select {
			case reads <- r:
			case <-ctx.Done():
				return ctx.Err()
			}
			g.Go(func() error {
				defer close(r.done)
				if r.err == nil {
					r.err = x.fetch(ctx, r)
				}
				return nil
			})
		}
		return nil
	})
	g.Go(func() error { return x.store(reads, to) })
	if err := g.Wait(); err != nil {
		return err
	}
	return to.end()
}

// errRangeOrder aborts an export whose list of ranges is invalid.
var errRangeOrder = errors.New("the cluster lists ranges of the snapshot that overlap or are out of order, so the export would be corrupt. " +
	"Upgrade the metaservers and export again, or clone the snapshot and copy the clone on a host")

func rangeOrderError(offset, end int64) error {
	return fmt.Errorf("%w (offset %d follows a range that ends at %d)", errRangeOrder, offset, end)
}

// splitReads groups the data ranges after the offset from into reads. It rejects ranges that overlap or are out of
// order. No read touches a lost range.
func splitReads(all iter.Seq2[changedRange, error], from int64) iter.Seq2[[]changedRange, error] {
	return func(yield func([]changedRange, error) bool) {
		var ranges []changedRange
		room, end := int64(exportReadBytes), int64(0)
		lostEnd := int64(0)
		for c, err := range all {
			if err == nil && (c.offset < end || c.end() < c.offset) {
				err = rangeOrderError(c.offset, end)
			}
			if err != nil {
				yield(nil, err)
				return
			}
			end = c.end()
			if c.lost {
				lostEnd = end
				continue
			}
			for at := max(c.offset, from); at < c.end(); {
				k := len(ranges) - 1
				if k >= 0 && ranges[k].offset >= lostEnd && at-ranges[k].end() <= exportGapMax && at-ranges[k].end() < room {
					at = ranges[k].end()
				} else {
					ranges = append(ranges, changedRange{offset: at})
					k++
				}
				n := min(c.end()-at, room)
				ranges[k].length += n
				at += n
				room -= n
				if room > 0 && len(ranges) < exportReadRanges {
					continue
				}
				if !yield(ranges, nil) {
					return
				}
				ranges = nil
				room = exportReadBytes
			}
		}
		if len(ranges) > 0 {
			yield(ranges, nil)
		}
	}
}

// fetch performs a read and verifies it against the stored checksums.
func (x *exporter) fetch(ctx context.Context, r *exportRead) error {
	select {
	case r.buffer = <-x.buffers:
	default:
		r.buffer = make([]byte, exportReadBytes)
	}
	var ranges []*metav1.Change
	want := 0
	for _, c := range r.ranges {
		ranges = append(ranges, &metav1.Change{Offset: uint64(c.offset), Length: uint64(c.length)})
		want += int(c.length+layout.BlockSize-1) / layout.BlockSize
	}
	data, crcs, err := x.source.Read(ctx, ranges, r.buffer)
	if err != nil {
		return err
	}
	if len(data) != want*layout.BlockSize || len(crcs) != want || layout.VerifyBlocks(data, crcs) >= 0 {
		return fmt.Errorf("the data after offset %d was corrupted in transit: it does not match the stored checksums", r.ranges[0].offset)
	}
	r.data, r.crcs = data, crcs
	return nil
}

// store writes the reads to the sink and prints the progress. It stops at the first failed read.
func (x *exporter) store(reads <-chan *exportRead, to exportSink) error {
	began := time.Now()
	reported := began
	for r := range reads {
		<-r.done
		if r.err != nil {
			return r.err
		}
		for _, c := range r.ranges { // only the last range of a snapshot can end within a block
			blocks := c.length / layout.BlockSize
			if err := to.put(c.offset, r.data[:c.length], r.crcs[:blocks]); err != nil {
				return err
			}
			r.data, r.crcs = r.data[c.length:], r.crcs[blocks:]
			x.out.ReadBytes += c.length
		}
		x.buffers <- r.buffer
		if now := time.Now(); now.Sub(reported) >= progressEvery {
			at := r.ranges[len(r.ranges)-1].end()
			all := x.m.GetSize()
			x.inv.Err.Note("at %s of %s (%.0f %%), %s read, %s/s", format.Size(uint64(at)), format.Size(all), 100*float64(at)/float64(all),
				format.Size(uint64(x.out.ReadBytes)), format.Size(uint64(float64(x.out.ReadBytes)/now.Sub(began).Seconds())))
			reported = now
		}
	}
	return nil
}

// streamSink is an exportSink that writes holes as zeroes.
type streamSink struct {
	w        io.Writer
	at, size int64
}

var zeroes [1 << 20]byte

func (s *streamSink) put(offset int64, data []byte, _ []uint32) error {
	if offset < s.at {
		return rangeOrderError(offset, s.at)
	}
	for s.at < offset {
		n, err := s.w.Write(zeroes[:min(offset-s.at, int64(len(zeroes)))])
		s.at += int64(n)
		if err != nil {
			return err
		}
	}
	n, err := s.w.Write(data)
	s.at += int64(n)
	return err
}

func (s *streamSink) end() error { return s.put(s.size, nil, nil) }

// noteImport prints the command that imports the export as the same disk. A raw image records neither its format nor its block size.
func (x *exporter) noteImport(ctx context.Context) {
	from := x.out.File
	if from == "-" {
		from = fmt.Sprint("- --size ", x.m.GetSize())
	} else {
		from = action.QuoteUnless(from, "_./@:+-")
	}
	block := "BLOCK-SIZE-OF-THE-VOLUME"
	if size := x.logicalBlock(ctx); size != 0 {
		block = fmt.Sprint(size)
	}
	x.inv.Err.Note("To import it: ashlar volume create %.50s-copy --from %s --format raw --block-size %s", x.m.GetVolume(), from, block)
}

// logicalBlock returns the block size of the snapshot's volume, or 0 if that is not known soon. It serves only for hints.
func (x *exporter) logicalBlock(ctx context.Context) uint32 {
	ctx, cancel := context.WithTimeout(ctx, progressEvery)
	defer cancel()
	v, err := x.inv.Admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: x.m.GetVolume()})
	if err != nil || v.GetId() != x.m.GetVolumeId() {
		return 0
	}
	return v.GetLogicalBlock()
}
