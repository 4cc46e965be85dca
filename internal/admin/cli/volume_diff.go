package cli

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"iter"
	"strings"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// changedRange is a byte range of a volume. data is set if the snapshot has data there, and lost if that data was
// lost in a salvage.
type changedRange struct {
	offset, length int64
	data, lost     bool
}

func (c changedRange) end() int64 { return c.offset + c.length }

// changedRanges yields the changes between the snapshot whose cut is from and the snapshot to, in order, merging
// adjacent ranges. An error ends the sequence.
func changedRanges(ctx context.Context, inv *invocation, from uint64, to *metav1.Snapshot) iter.Seq2[changedRange, error] {
	return func(yield func(changedRange, error) bool) {
		var last changedRange
		for q := (&metav1.DiffSnapshotsRequest{VolumeId: to.GetVolumeId(), From: from, To: to.GetCut()}); q.GetOffset() < to.GetSize(); {
			r, err := callWithTimeout(ctx, inv, inv.Admin.DiffSnapshots, q)
			if err == nil && r.GetNext() <= q.GetOffset() {
				err = fmt.Errorf("the metaserver's diff makes no progress at offset %d", q.GetOffset())
			}
			if err != nil {
				yield(changedRange{}, err)
				return
			}
			for _, m := range r.GetChanges() {
				c := changedRange{int64(m.GetOffset()), int64(m.GetLength()), m.GetData(), m.GetLost()}
				if c.data == last.data && c.lost == last.lost && c.offset == last.end() {
					last.length += c.length
					continue
				}
				if last.length > 0 && !yield(last, nil) {
					return
				}
				last = c
			}
			q.Offset = r.GetNext()
		}
		if last.length > 0 {
			yield(last, nil)
		}
	}
}

func volumeDiff() *cobra.Command {
	var from, to string
	c := newCommand("diff VOLUME --to SNAPSHOT", "List the ranges that were written or unmapped between two snapshots", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			var older *metav1.Snapshot
			newer, err := findSnapshot(ctx, inv, args[0], strings.TrimPrefix(to, args[0]+"@"))
			if err == nil && from != "" {
				older, err = findSnapshot(ctx, inv, args[0], strings.TrimPrefix(from, args[0]+"@"))
			}
			if err != nil {
				return err
			}
			w := bufio.NewWriter(inv.Out)
			return cmp.Or(printChanges(w, inv.JSON, changedRanges(ctx, inv, older.GetCut(), newer)), w.Flush())
		})
	c.Long = c.Short + `.

Offsets and lengths are in bytes. A range is "data" if the second snapshot has
data there, and "zero" if it was unmapped. No data is read, so a range that was
overwritten with the same bytes is also listed. Data that was lost in a salvage
is always listed, and marked "lost".`
	c.Example = "  ashlar volume diff vm-1 --from monday --to tuesday"
	c.Flags().StringVar(&from, "from", "", "`NAME` of the first snapshot (default: none, which lists all ranges with data)")
	c.Flags().StringVar(&to, "to", "", "`NAME` of the second snapshot")
	requireFlag(c, "to")
	markLongRunning(c)
	return c
}

// changeOut is a changed range in JSON.
type changeOut struct {
	OffsetBytes int64  `json:"offset_bytes"`
	LengthBytes int64  `json:"length_bytes"`
	Kind        string `json:"kind"`
	Lost        bool   `json:"lost,omitempty"`
}

// spaceFields adds the spaces of indented JSON to a changeOut, which stays on one line.
var spaceFields = strings.NewReplacer(":", ": ", ",", ", ")

// row formats a change as a line of the table, or as an element of the JSON array.
func (c changedRange) row(asJSON bool) string {
	o := changeOut{OffsetBytes: c.offset, LengthBytes: c.length, Kind: "zero", Lost: c.lost}
	if c.data {
		o.Kind = "data"
	}
	if asJSON {
		text, _ := json.Marshal(o) // plain values
		return "\n  " + spaceFields.Replace(string(text))
	}
	if o.Lost {
		o.Kind += " lost"
	}
	return fmt.Sprintf("%-16d  %-16d  %s\n", o.OffsetBytes, o.LengthBytes, o.Kind)
}

// printChanges streams the changes, because there may be millions. After an error the JSON array is left unterminated.
func printChanges(w io.Writer, asJSON bool, all iter.Seq2[changedRange, error]) error {
	head := fmt.Sprintf("%-16s  %-16s  KIND\n", "OFFSET", "LENGTH")
	comma := ""
	tail := ""
	if asJSON {
		head = "["
		comma = ","
		tail = "\n]\n"
	}
	for c, err := range all {
		if err != nil {
			return err
		}
		if _, err := io.WriteString(w, head+c.row(asJSON)); err != nil {
			return err
		}
		head = comma
	}
	if head == comma {
		head = ""
	}
	_, err := io.WriteString(w, head+tail)
	return err
}
