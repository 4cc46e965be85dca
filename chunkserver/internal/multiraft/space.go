package multiraft

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/diskspace"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftnode"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// This file connects the groups to package diskspace. A leader asks before it proposes a write, and a follower before
// it appends entries or receives a raft snapshot.

// The disk counts as full if the file system has less than 1/reserveFloor of the reserve, however many blocks are free
// inside the data file. Another program has then taken the space that the log and the index need.
const reserveFloor = 4

// Full reports whether the disk rejects growth for lack of space.
func (h *Host) Full() bool { return h.space.Verdict() == diskspace.Full }

// pollSpace checks the free space. It implements checkpoint.Hooks.Poll.
func (h *Host) pollSpace() (_ blockstore.Usage, reclaim, soon bool) {
	h.cfg.Store.RestoreReserve()
	s, reclaim, low := h.space.Poll(h.now(), h.sampleSpace, h.cfg.SpaceMargin)
	if low { // hosts need the space, and the leader may not be back soon
		h.cfg.Store.DropAllSuspended()
	}
	low = low || slices.ContainsFunc(h.groups.Load().all, func(g *Group) bool { return g.spaceErr() != nil })
	retaining := h.reviewRetention(s.Usage)
	surplus, err := h.cfg.Log.DropSurplus()
	switch {
	case low:
		h.writer.Shrink()
		err = h.cfg.Log.TrimSpares()
	case h.cfg.Log.NeedsSpare() && h.space.Left() > int64(h.cfg.Log.BatchBytes()): // otherwise the spare would fill the disk
		_, err = h.cfg.Log.PrepareSpare()
	}
	if err != nil {
		h.event("cannot adjust the spare log segments", nil, err)
	}
	if !s.Trash {
		h.cfg.Store.SaveFreed()
	}
	return s.Usage, reclaim, low || retaining || surplus || h.space.DelaysBulk() || s.Trash // the next poll finds more deleted blocks
}

func (h *Host) sampleSpace() diskspace.Sample {
	s := diskspace.Sample{Queued: h.nodes.Received() + h.writer.Queued(), Unapplied: h.unapplied()}
	s.Usage, s.Owed = h.usageAndOwed()
	if space, err := h.cfg.FS.Space(h.cfg.Dir); err == nil && space.Free < s.Reserve/reserveFloor {
		s.Free = min(s.Free, space.Free)
	}
	s.Overdrawn = slices.ContainsFunc(h.groups.Load().all, func(g *Group) bool {
		return g.lacks(g.overdrawn.Load()) || g.content.Blocked() != nil
	})
	return s
}

// unapplied returns the space that the entries on this disk, or on their way to it, may take when they are applied, in bytes.
//
// Each stage counts an entry until the next one has it. The stages are read in that order, and the caller reads the store's
// usage afterwards. So an entry that moves meanwhile may count twice, but is never left out.
func (h *Host) unapplied() int64 {
	n := h.arriving.Load()
	n += h.nodes.Received()
	n += h.writer.Unfinished()
	for _, g := range h.groups.Load().all {
		n += g.LogBytesAfter(g.Applied()) + g.pendingFills(h.now())
	}
	return n
}

// releaseSpare gives up a spare log segment if err is the result of a full file system. The operations that free space
// need some themselves, and another program may have taken the reserve.
func (h *Host) releaseSpare(err error) {
	if !vfs.IsNoSpace(err) {
		return
	}
	if err := h.cfg.Log.ReleaseSpare(); err != nil {
		h.event("cannot release a spare log segment", nil, err)
	}
}

// spend records that n bytes are about to be written.
func (h *Host) spend(n int64) {
	if h.space.Spend(n) {
		h.checkpoints.Hurry()
	}
}

// spaceReport returns this disk's report for one of so many chunkservers. A stalled disk does not delay other leaders.
func (h *Host) spaceReport(to layout.ChunkserverID, leaders int) diskspace.Report {
	if h.Err() != nil || to != h.cfg.Self && h.space.Stalled(h.now()) {
		return diskspace.Report{}
	}
	return h.space.Report(leaders)
}

// noteSpace records a chunkserver's report. It expires after two election timeouts.
func (h *Host) noteSpace(from layout.ChunkserverID, r diskspace.Report) {
	h.shares.Note(from, r, h.now()+2*time.Duration(h.cfg.ElectionTicks)*h.cfg.Tick)
}

// errNotCached means that a command cannot be admitted without reading the index.
var errNotCached = errors.New("multiraft: the extent map is not in memory")

// admitSpace rejects a command unless every live voter has space for it. With cached, it does not wait for the disk.
func (g *Group) admitSpace(c *copyset.Command, cached bool) (Reply, bool) {
	need := c.Need()
	if need == 0 {
		return Reply{}, true
	}
	verdict, err := g.takeSpace(c, need, cached)
	switch {
	case err != nil:
		return storeReply(err), false
	case verdict == diskspace.Open:
		g.host.spend(need)
	case c.Op == copyset.OpFill && !g.inherits(c):
	case verdict == diskspace.Low, g.content.View().Sealed(c.Chunk.Volume): // a sealed volume's next copy may have space
		return Reply{Status: Busy}, false
	default:
		return Reply{Status: NoSpace}, false
	}
	return Reply{}, true
}

// takeSpace returns the verdict of the voters' disks about a command that allocates need bytes.
//
// The growth is that of the applied content. If a snapshot or an UNMAP is still in the log, the writes in flight may
// grow the volume although they were admitted as overwrites. The margin has space for that.
func (g *Group) takeSpace(c *copyset.Command, need int64, cached bool) (diskspace.Verdict, error) {
	h := g.host
	if !h.shares.Limited() {
		return diskspace.Open, nil
	}
	w := diskspace.Write{
		WriteID: diskspace.WriteID{Chunk: c.Chunk, Offset: c.Offset, Initiator: c.Initiator, Seq: c.Seq},
		Kind:    kindOf(c), Bytes: need, Growth: need, Exact: c.Op == copyset.OpFill,
	}
	if h.cfg.Reserved != nil && h.cfg.Reserved.Has(c.Chunk.Volume) {
		w.Growth, w.Exact, w.Reserved = 0, true, true
	}
	verdict, decided := h.shares.Take(h.now(), g.Members(), &w)
	if decided {
		return verdict, nil
	}
	growth, err := g.growth(c, cached)
	if err != nil {
		return verdict, err
	}
	w.Growth = min(growth, need)
	w.Exact = true
	verdict, _ = h.shares.Take(h.now(), g.Members(), &w)
	return verdict, nil
}

func kindOf(c *copyset.Command) diskspace.Kind {
	switch {
	case c.Op == copyset.OpFill || c.Initiator.Bulk():
		return diskspace.Bulk
	case c.Op == copyset.OpCompareAndWrite:
		return diskspace.Lock
	}
	return diskspace.Ordinary
}

// growth returns the space that writing the command's range would still take after a checkpoint, in bytes.
func (g *Group) growth(c *copyset.Command, cached bool) (int64, error) {
	if !cached {
		return g.content.Store().Growth(c.Chunk, c.Offset, c.Length)
	}
	n, ok := g.content.Store().GrowthCached(c.Chunk, c.Offset, c.Length)
	if !ok {
		return 0, errNotCached
	}
	return n, nil
}

// inherits reports whether a fill may have blocks to copy. It waits for the applier.
func (g *Group) inherits(c *copyset.Command) bool {
	found := make(chan bool, 1)
	ch := c.Chunk
	first := c.Offset / layout.BlockSize
	n := c.Length / layout.BlockSize
	err := g.Own(context.Background(), func(cs *blockstore.Copyset) (err error) {
		inherited := false
		for i := uint32(0); i < n && !inherited && err == nil; i++ {
			inherited, err = cs.History().Inherits(ch, first+i)
		}
		found <- inherited
		return err
	})
	return err != nil || <-found
}

// shortfall records that a follower had no space for what its leader sent. It holds until the entry at index is applied,
// or another leader is elected.
type shortfall struct {
	index, term uint64
	err         error
	since       time.Duration // set only in Group.dropped
}

// noSpace records a shortfall, and asks for space to be reclaimed.
func (g *Group) noSpace(index, term uint64, err error) {
	if g.spaceErr() == nil {
		g.node.Event("replica is out of space", err)
	}
	g.shortfall.Store(&shortfall{index: index, term: term, err: err})
	g.host.reclaim()
}

// reclaim asks for space to be reclaimed, unless it has just done so.
func (h *Host) reclaim() {
	if now, last := int64(h.now()), h.kicked.Load(); now-last >= int64(apply.RetryEvery) && h.kicked.CompareAndSwap(last, now) {
		h.checkpoints.Kick()
	}
}

// spaceErr returns the reason why the replica cannot catch up, or nil.
func (g *Group) spaceErr() error {
	if s := g.shortfall.Load(); g.lacks(s) {
		return s.err
	}
	return nil
}

// lacks reports whether a shortfall, which may be nil, still holds.
func (g *Group) lacks(s *shortfall) bool {
	return s != nil && g.Applied() < s.index && g.node.Report().Term <= s.term
}

// storedBytes returns the space that removing the replica frees: its content, and the payloads of unapplied entries.
func (g *Group) storedBytes() int64 {
	if g.log == nil { // it could not be recovered
		return 0
	}
	n := snapSource{g}.Size()
	for i := g.Applied() + 1; ; i++ {
		term, err := g.log.Term(i)
		if err != nil {
			return n
		}
		for _, x := range g.log.Extents(i, term) {
			n += int64(x.Blocks) * layout.BlockSize
		}
	}
}

// outOfSpace reports whether a group's error is due to a full disk.
func outOfSpace(err error) bool { return errors.Is(err, blockstore.ErrNoSpace) && !vfs.IsShortage(err) }

var errEntriesTooLarge = fmt.Errorf("%w for the writes that this replica has missed", blockstore.ErrNoSpace)

// fit shortens a MsgApp to the entries that the disk has space for, and returns false if the message must be dropped.
// To raft this is a lost message.
func (g *Group) fit(m *raftpb.Message) bool {
	applied := g.Applied()
	for i, e := range m.GetEntries() {
		need := copyset.PayloadNeed(e.GetData())
		fits := g.fitsUncommitted
		fill := int64(0)
		if e.GetIndex() <= m.GetCommit() && !raftnode.ClaimsMargin(m) {
			fits = g.fitsMissed
			fill = copyset.FillNeed(e.GetData())
			need += fill
		}
		if need == 0 || e.GetType() != raftpb.EntryNormal || e.GetIndex() <= applied {
			continue
		}
		if !fits(need, e.GetIndex(), m.GetTerm()) {
			m.Entries = m.Entries[:i]
			// Acknowledging an empty message would make the leader resend immediately, but it must get a rejection.
			return i > 0 || !g.hasEntry(m.GetIndex(), m.GetLogTerm())
		}
		if fill > 0 {
			g.fills.add(fill, e.GetIndex(), g.host.now())
		}
		g.host.spend(need)
	}
	return true
}

// fitsUncommitted decides about an entry that is not committed yet. It may use the whole margin, and then wait in the log,
// up to the size of a segment for the disk, because no later entry can be committed without it.
func (g *Group) fitsUncommitted(need int64, index, term uint64) bool {
	h := g.host
	switch {
	case !outOfSpace(g.content.Blocked()) && h.space.Fits(need):
	case h.space.Overdraw(need, int64(h.cfg.Log.BatchBytes())):
		g.overdrawn.Store(&shortfall{index: index, term: term})
	default:
		g.noSpace(index, term, errEntriesTooLarge)
		return false
	}
	return true
}

// droppedMax is how long a follower drops the same missed entry before it reports that it is out of space. Until then, a
// checkpoint or a raft snapshot may help.
const droppedMax = 10 * time.Second

// fitsMissed decides about an entry that was committed without this replica. It must leave space for overwrites.
func (g *Group) fitsMissed(need int64, index, term uint64) bool {
	h := g.host
	if !outOfSpace(g.content.Blocked()) && h.space.FitsMissed(need) {
		return true
	}

	switch first := g.dropped.Load(); {
	case !g.lacks(first) || index < first.index:
		g.dropped.Store(&shortfall{index: index, term: term, since: h.now()})
	case h.now()-first.since >= droppedMax:
		g.noSpace(index, term, errEntriesTooLarge)
	}
	if h.space.Verdict() == diskspace.Open { // the estimate for unapplied entries may be outdated
		h.checkpoints.Hurry()
	} else {
		h.reclaim()
	}
	return false
}

// hasEntry reports whether the log has an entry, or starts right after it.
func (g *Group) hasEntry(index, term uint64) bool {
	if g.log == nil {
		return false
	}
	have, err := g.log.Term(index)
	return err == nil && have == term
}

// neededFrom returns the index up to which all live voters have the leader's log. A voter that loses the rest needs a
// raft snapshot, for which a full disk has no space. Voters that lack entries up to least do not count.
func (g *Group) neededFrom(r *raftnode.Report, least uint64) uint64 {
	index := uint64(math.MaxUint64)
	m := g.Members()
	for p, match := range r.Match {
		if p != g.peer && m.Voter(p) && match >= least && g.host.nodes.Liveness().Alive(m.Chunkservers[p]) {
			index = min(index, match)
		}
	}
	return index
}

// imageSpace is the disk space promised to an incoming raft snapshot.
type imageSpace struct {
	g           *Group
	index, term uint64
	// left is the part that has not arrived yet, and keep the free space above the reserve that must remain, in bytes.
	left, keep int64
	// lacking means that the disk was too full for it.
	lacking bool
	// first means that the replica has no content yet. Growth then leaves its space alone.
	first bool
}

// newImageSpace returns the space for the raft snapshot that m announces. None is promised yet. One that enlarges the
// replica leaves a part of the margin to the entries of other copysets.
func (g *Group) newImageSpace(m *Message) *imageSpace {
	s := &imageSpace{g: g, index: m.Raft.GetSnapshot().GetMetadata().GetIndex(), term: m.Raft.GetTerm()}
	have := snapSource{g}.Size()
	s.first = have == 0
	if m.ImageBytes > have {
		s.keep = diskspace.KeptFromCatchUps(g.host.cfg.SpaceMargin)
	}
	return s
}

// reserve promises space for the blocks that will be sent, unless they do not fit beside the old content.
func (s *imageSpace) reserve(size int64) error {
	h := s.g.host
	if size <= 0 { // nothing to send
		return nil
	}
	others := h.promised.Add(size) - size
	switch free := s.free(); {
	case size > free:
		h.promised.Add(-size)
		return s.failed(fmt.Errorf("%w for a raft snapshot of %d bytes: %d are free", blockstore.ErrNoSpace, size, max(free, 0)))
	case size > free-others:
		h.promised.Add(-size)
		return errors.New("multiraft: other incoming raft snapshots need the free space")
	}
	s.setLeft(size)
	s.g.shortfall.Store(nil)
	return nil
}

// free returns the space that the raft snapshot may use, in bytes.
func (s *imageSpace) free() int64 {
	h := s.g.host
	var u diskspace.Sample
	if s.keep > 0 { // otherwise it may use the whole margin, and entries wait for the space that it frees
		u.Unapplied = h.unapplied()
	}
	u.Usage = h.cfg.Store.Usage()
	return u.FreeBeyond(s.keep)
}

// take accounts for the next n bytes. It fails if other writes have used the space in the meantime.
func (s *imageSpace) take(n int64) error {
	h := s.g.host
	n = min(n, s.left) // the stream is a little longer than its blocks
	s.setLeft(s.left - n)
	h.promised.Add(-n)
	h.spend(n)
	if s.keep > 0 && h.space.Verdict() != diskspace.Open && n > max(s.free(), 0) {
		return fmt.Errorf("%w for the rest of a raft snapshot", blockstore.ErrNoSpace)
	}
	return nil
}

// failed returns err, and records a shortfall if it is due to a full disk.
func (s *imageSpace) failed(err error) error {
	if outOfSpace(err) {
		s.lacking = true
		s.g.noSpace(s.index, s.term, err)
	}
	return err
}

// release returns the space that was not used.
func (s *imageSpace) release() {
	s.g.host.promised.Add(-s.left)
	s.setLeft(0)
}

// setLeft changes the part that has not arrived yet.
func (s *imageSpace) setLeft(left int64) {
	if s.first {
		s.g.host.rebuilding.Add(left - s.left)
	}
	s.left = left
}

// SetPurgePossible records whether the metaserver may free space on this disk by purging deleted volumes.
func (h *Host) SetPurgePossible(possible bool) { h.space.SetPurgePossible(possible) }

// AwaitingPurge returns the disks for which hosts' writes to the copysets led here are waiting, and would fail without a purge.
func (h *Host) AwaitingPurge() []layout.ChunkserverID { return h.shares.AwaitingPurge(h.now()) }
