package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/storage/awaited"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

const (
	// scrubRequestTimeout bounds a scrub request to a chunkserver. scrubQuickTimeout replaces it in commands for which
	// the scrub status is only an extra.
	scrubRequestTimeout = 5 * time.Second
	scrubQuickTimeout   = time.Second
	// scrubWait is how long scrub --wait tolerates no progress.
	scrubWait = 7 * 24 * time.Hour
	// scrubShown limits the findings of each kind in a table. JSON output includes all of them.
	scrubShown = 20
	blockBytes = 4096
)

// scrubOut is the scrub of a chunkserver in JSON.
type scrubOut struct {
	Chunkserver  uint64         `json:"chunkserver"`
	Pass         uint64         `json:"pass"`
	Running      bool           `json:"running"`
	BeganUnixMs  int64          `json:"began_unix_ms"`
	NextUnixMs   int64          `json:"next_unix_ms"`
	Progress     scrubCountsOut `json:"progress"`
	UsedBytes    uint64         `json:"used_bytes"`
	RateBytes    uint64         `json:"rate_bytes"`
	LastPass     uint64         `json:"last_pass"`
	EndedUnixMs  int64          `json:"last_ended_unix_ms"`
	Last         scrubCountsOut `json:"last"`
	Findings     []findingOut   `json:"findings"`
	Unrepairable []findingOut   `json:"unrepairable"`
}

type scrubCountsOut struct {
	VerifiedBytes      uint64 `json:"verified_bytes"`
	DamagedBlocks      uint64 `json:"damaged_blocks"`
	RepairedBlocks     uint64 `json:"repaired_blocks"`
	UnrepairableBlocks uint64 `json:"unrepairable_blocks"`
	SkippedChunks      uint64 `json:"skipped_chunks"`
}

type findingOut struct {
	Copyset    uint64 `json:"copyset"`
	Volume     uint64 `json:"volume"`
	Chunk      uint32 `json:"chunk"`
	Block      uint32 `json:"block"`
	TimeUnixMs int64  `json:"time_unix_ms"`
	Repaired   bool   `json:"repaired"`
	Problem    string `json:"problem"`
	Error      string `json:"error"`
	// Version is a version of the volume that contains the block, or 0 for the current content.
	Version uint64 `json:"version" from:"ContentVersion"`
}

var newFindings = converter[[]*chunkv1.ScrubFinding, []findingOut]()

func newScrubOut(id uint64, r *chunkv1.ScrubReply) *scrubOut {
	return &scrubOut{
		Chunkserver: id, Pass: r.GetPass(), Running: r.GetRunning(), BeganUnixMs: r.GetBeganUnixMs(), NextUnixMs: r.GetNextUnixMs(),
		Progress: newScrubCountsOut(r.GetTally()), UsedBytes: r.GetUsed(), RateBytes: r.GetRate(),
		LastPass: r.GetLastPass(), EndedUnixMs: r.GetEndedUnixMs(), Last: newScrubCountsOut(r.GetLast()),
		Findings: newFindings(r.GetFindings()), Unrepairable: newFindings(r.GetUnrepairable()),
	}
}

func newScrubCountsOut(t *chunkv1.ScrubTally) scrubCountsOut {
	return scrubCountsOut{
		t.GetVerifiedBlocks() * blockBytes, t.GetDamagedBlocks(), t.GetRepairedBlocks(), t.GetUnrepairableBlocks(), t.GetSkippedChunks(),
	}
}

// text describes the state of the scrub in a line.
func (o *scrubOut) text() string {
	if o.Running {
		text := fmt.Sprintf("pass %d, %s of %s", o.Pass, format.Size(o.Progress.VerifiedBytes), format.Size(o.UsedBytes))
		if o.RateBytes != 0 { // 0 if the pass has only just started
			text += fmt.Sprintf(", at most %s/s", format.Size(o.RateBytes))
		}
		return text
	}
	text := "never"
	if o.LastPass != 0 {
		text = fmt.Sprintf("pass %d ended %s, %s verified", o.LastPass, format.Age(o.EndedUnixMs), format.Size(o.Last.VerifiedBytes))
	}
	switch {
	case o.Pass <= o.LastPass:
		return text
	case o.LastPass == 0:
		return fmt.Sprintf("pass %d begins", o.Pass)
	}
	return fmt.Sprintf("pass %d begins; %s", o.Pass, text)
}

// damage summarises the findings in a line.
func (o *scrubOut) damage() string {
	t := o.Last
	if o.Running {
		t = o.Progress
	}
	text := fmt.Sprintf("%d damaged, %d repaired", t.DamagedBlocks, t.RepairedBlocks)
	if t.SkippedChunks > 0 {
		text += fmt.Sprintf(", %d chunks not readable", t.SkippedChunks)
	}
	if n := len(o.Unrepairable); n > 0 {
		text += fmt.Sprintf(", %d NOT REPAIRABLE so far", n)
	}
	return text
}

// table prints the findings.
func (o *scrubOut) table(w io.Writer) {
	writeField(w, "Scrub", o.text())
	writeField(w, "Blocks", o.damage())
	show := func(name string, all []findingOut) {
		if len(all) == 0 {
			return
		}
		writeRow(w)
		writeRow(w, name, "COPYSET", "VOLUME", "CHUNK", "BLOCK", "FOUND", "PROBLEM", "NOT REPAIRED BECAUSE")
		for _, f := range all[max(0, len(all)-scrubShown):] {
			writeRow(w, "", f.Copyset, f.Volume, f.Chunk, f.Block, format.Age(f.TimeUnixMs), f.Problem, format.OrDash(f.Error))
		}
	}
	show("UNREPAIRABLE", o.Unrepairable)
	show("FINDINGS", o.Findings)
}

// requestScrub fetches a chunkserver's scrub status. If start is set, it also starts a pass.
func (inv *invocation) requestScrub(ctx context.Context, id uint64, address string, start bool) (*scrubOut, error) {
	ctx, cancel := context.WithTimeout(ctx, scrubRequestTimeout)
	defer cancel()
	defer awaited.On(ctx, awaited.Named(fmt.Sprintf("chunkserver %d at %s to respond", id, address)))()
	r, err := inv.Client.Scrub().Scrub(ctx, &chunkv1.ScrubRequest{Chunkserver: id, Start: start})
	if err != nil {
		return nil, chunkserverError(id, address, err)
	}
	return newScrubOut(id, r), nil
}

// chunkserverError describes the failure of a request to a chunkserver.
func chunkserverError(id uint64, address string, err error) error {
	text := fmt.Sprintf("chunkserver %d at %s", id, address)
	switch status.Code(err) {
	case codes.DeadlineExceeded, codes.Unavailable:
		text += " " + metaclient.Unanswered(err)
	case codes.Aborted: // the metaserver forwarded the request
		text += " " + status.Convert(err).Message()
	default:
		text += ": " + status.Convert(err).Message()
	}
	return &callError{Text: text, Cause: err}
}

// Errors returned by scrub --wait if damage remains. The command's output says where.
var (
	errUnrepairable = errors.New("some blocks could not be repaired from any replica: start the chunkservers that are down and scrub again, or see ashlar cluster status")
	errSkipped      = errors.New("some chunks could not be read because the chunkserver's index is damaged: replace its disk with ashlar disk replace")
)

func chunkserverScrub() *cobra.Command {
	var all, wait bool
	c := newCommand("scrub ID|--all", "Verify a chunkserver's data and repair damaged blocks", cobra.MaximumNArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			if all == (len(args) == 1) {
				return errors.New("specify either a chunkserver ID or --all")
			}
			targets, err := inv.scrubTargets(ctx, args)
			if err != nil {
				return err
			}
			var errs []error
			out := []*scrubOut{}
			for _, t := range targets {
				o, err := inv.requestScrub(ctx, t.GetId(), t.GetAddress(), true)
				if err != nil {
					errs = append(errs, err)
					continue
				}
				out = append(out, o)
			}
			if wait {
				errs = append(errs, inv.awaitScrubs(ctx, targets, out))
			}
			return errors.Join(append(errs, inv.printScrubs(out, all))...)
		})
	c.Long = c.Short + `.

A scrub reads every block, verifies its checksum, and repairs damaged blocks
from other replicas. This command starts a scrub immediately.`
	c.Example = "  ashlar chunkserver scrub --all"
	c.Flags().BoolVar(&all, "all", false, "scrub all chunkservers that are up")
	c.Flags().BoolVar(&wait, "wait", false, "wait for completion, show progress, and fail if damage remains (by default, give up after 168h without progress)")
	waitWhileProgressing(c, &wait, scrubWait)
	return c
}

// scrubTargets returns the chunkserver in args, or all that are up.
func (inv *invocation) scrubTargets(ctx context.Context, args []string) ([]*metav1.Chunkserver, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if len(args) == 1 {
		id, err := parseID("chunkserver", args[0])
		if err != nil {
			return nil, err
		}
		r, err := inv.Admin.ShowChunkserver(ctx, &metav1.ShowChunkserverRequest{Id: id})
		if err != nil {
			return nil, err
		}
		return []*metav1.Chunkserver{r.GetChunkserver()}, nil
	}
	r, err := inv.Admin.ListChunkservers(ctx, &metav1.ListChunkserversRequest{})
	if err != nil {
		return nil, err
	}
	var out []*metav1.Chunkserver
	for _, c := range r.GetChunkservers() {
		if c.GetState() == metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN {
			fmt.Fprintf(inv.Err, "chunkserver %d is down, skipping it\n", c.GetId())
			continue
		}
		out = append(out, c)
	}
	return out, nil
}

// awaitScrubs waits for the passes to finish and prints their progress on stderr. It replaces the entries of out with
// the final states.
func (inv *invocation) awaitScrubs(ctx context.Context, targets []*metav1.Chunkserver, out []*scrubOut) error {
	address := map[uint64]string{}
	for _, t := range targets {
		address[t.GetId()] = t.GetAddress()
	}
	var errs []error
	for i, o := range out {
		o, err := inv.awaitScrub(ctx, o, address[o.Chunkserver])
		out[i] = o
		switch {
		case err != nil && ctx.Err() != nil, errors.Is(err, errNoProgress): // the error covers the other chunkservers too
			return errors.Join(append(errs, err)...)
		case err != nil:
		case len(o.Unrepairable) > 0:
			err = errUnrepairable
		case o.Last.SkippedChunks > 0:
			err = errSkipped
		}
		if !slices.Contains(errs, err) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// awaitScrub waits for one pass to finish. A chunkserver that restarts before the pass starts loses the request, so
// awaitScrub sends it again.
func (inv *invocation) awaitScrub(ctx context.Context, o *scrubOut, address string) (*scrubOut, error) {
	pass := o.Pass
	idle := 0
	w := work{Name: "the scrub", Resume: inv.sameCommand(), Start: progress{Done: o.LastPass >= pass}}
	err := inv.follow(ctx, w, func(ctx context.Context) (progress, error) {
		again := idle > 1
		now, err := inv.requestScrub(ctx, o.Chunkserver, address, again)
		switch {
		case status.Code(err) == codes.FailedPrecondition:
			return progress{}, err
		case isOutage(err): // a metaserver forwards the request, and reports a silent chunkserver as Aborted
			return progress{}, err
		case err != nil:
			return progress{Text: err.Error(), Stage: "unreachable"}, nil //nolint:nilerr // the chunkserver may come back
		}
		o = now
		idle++
		if o.Running || again {
			idle = 0
		}
		text := fmt.Sprintf("chunkserver %d: %s, %s", o.Chunkserver, o.text(), o.damage())
		if o.LastPass >= pass {
			inv.Err.Note("%s", text)
			return progress{Done: true}, nil
		}
		return progress{Text: text, Stage: fmt.Sprint(o.Pass, o.Running), Position: fmt.Sprint(o.Pass, o.Progress)}, nil
	})
	return o, err
}

// printScrubs prints the scrub statuses. If all is set, the JSON output is an array.
func (inv *invocation) printScrubs(out []*scrubOut, all bool) error {
	if !all && inv.JSON && len(out) == 0 {
		return nil // the caller's error explains why
	}
	table := func(w io.Writer) {
		for i, o := range out {
			if i > 0 {
				writeRow(w)
			}
			writeField(w, "Chunkserver", o.Chunkserver)
			o.table(w)
		}
	}
	if !all && len(out) == 1 {
		return inv.Print(out[0], table)
	}
	return inv.Print(out, table)
}
