package chunkserver

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/digest"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/scrub"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// newScrubber returns a scrubber for the opened store.
func (s *Server) newScrubber(p *parts) *scrub.Scrubber {
	return scrub.New(scrub.Config{
		FS: s.opts.FS, Dir: s.cfg.Dir, Interval: s.cfg.Scrub.Interval, RateMax: s.cfg.Scrub.RateMax, Logger: s.log,
	}, scrubDisk{p})
}

// scrubDisk implements scrub.Disk.
type scrubDisk struct{ p *parts }

func (d scrubDisk) Err() error                   { return d.p.host.Err() }
func (d scrubDisk) Copysets() []layout.CopysetID { return d.p.store.Copysets() }
func (d scrubDisk) Used() int64                  { return d.p.store.Usage().Used }

func (d scrubDisk) Copyset(id layout.CopysetID) (scrub.Content, error) {
	c, err := d.p.store.Copyset(id)
	if err != nil {
		return nil, err
	}
	return c, nil
}

func (d scrubDisk) Repair(ctx context.Context, e *blockstore.ChecksumError) error {
	g := d.p.host.Group(e.Copyset)
	if g == nil {
		return fmt.Errorf("chunkserver: copyset %d has no peer here", e.Copyset)
	}
	return g.Repair(ctx, e)
}

// Requests counts gateway requests, plus log syncs to account for the copysets that this chunkserver follows.
func (d scrubDisk) Requests() uint64 {
	st := d.p.rpc.Stats()
	return st.Reads.Load() + st.Writes.Load() + st.Others.Load() + d.p.log.Syncs()
}

// scrubService serves the Scrub service of api/chunk/v1.
type scrubService struct {
	chunkv1.UnimplementedScrubServer
	self    layout.ChunkserverID
	scrub   *scrub.Scrubber
	digests *digest.Runner
	compare func(ctx context.Context, id layout.CopysetID) error
	ready   func() error
}

// checkID returns an error if a request is meant for another chunkserver.
func (v *scrubService) checkID(id uint64) error {
	if id != uint64(v.self) {
		return status.Errorf(codes.FailedPrecondition, "this is chunkserver %d, not %d", v.self, id)
	}
	return nil
}

// Scrub implements chunkv1.ScrubServer.
func (v *scrubService) Scrub(_ context.Context, r *chunkv1.ScrubRequest) (*chunkv1.ScrubReply, error) {
	if err := v.checkID(r.GetChunkserver()); err != nil {
		return nil, err
	}
	if err := v.scrub.Err(); err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	var asked uint64
	if r.GetStart() {
		err := v.ready()
		if err == nil {
			asked, err = v.scrub.Start()
		}
		if err != nil {
			return nil, status.Error(codes.Unavailable, err.Error())
		}
	}
	reply := scrubReply(v.scrub.Status())
	if asked != 0 {
		reply.Pass = asked
	}
	return reply, nil
}

func scrubReply(st scrub.Status) *chunkv1.ScrubReply {
	return &chunkv1.ScrubReply{
		Pass: st.Pass, Running: st.Running, Tally: scrubTally(st.Tally), Last: scrubTally(st.Last), LastPass: st.LastPass,
		BeganUnixMs: unixMs(st.Began), EndedUnixMs: unixMs(st.Ended), NextUnixMs: unixMs(st.Next),
		Used: uint64(max(st.Used, 0)), Rate: uint64(max(st.Rate, 0)),
		Findings: scrubFindings(st.Findings), Unrepairable: scrubFindings(st.Bad),
	}
}

func scrubTally(t scrub.Tally) *chunkv1.ScrubTally {
	return &chunkv1.ScrubTally{
		VerifiedBlocks: uint64(t.Verified), DamagedBlocks: uint64(t.Damaged), RepairedBlocks: uint64(t.Repaired),
		UnrepairableBlocks: uint64(t.Unrepairable), SkippedChunks: uint64(t.Skipped),
	}
}

func scrubFindings(all []scrub.Finding) []*chunkv1.ScrubFinding {
	var out []*chunkv1.ScrubFinding
	for _, f := range all {
		out = append(out, &chunkv1.ScrubFinding{
			Copyset: uint64(f.Copyset), Volume: uint64(f.Volume), Chunk: f.Chunk, Block: f.Block, TimeUnixMs: unixMs(f.Time),
			Repaired: f.Repaired, Problem: f.Problem, Error: f.Error, ContentVersion: f.Version,
		})
	}
	return out
}

// unixMs returns t in Unix milliseconds, or 0 for the zero time.
func unixMs(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMilli()
}
