package heartbeat

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/digest"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// report describes the chunkserver and all its copysets.
func (b *Beat) report() *metav1.ChunkserverHeartbeatRequest {
	cluster := b.id.Cluster()
	d := b.cfg.Disk()
	r := &metav1.ChunkserverHeartbeatRequest{
		Id: uint64(b.id.Chunkserver()), ClusterId: cluster[:], Address: b.cfg.Address, AdminAddress: b.cfg.AdminAddress,
		Version: b.cfg.Version, Level: uint32(level.Newest), TimeUnixMs: b.cfg.Now().UnixMilli(), ElectionRevision: b.id.Revision(),
		Capacity: uint64(max(d.Capacity, 0)), Used: uint64(max(d.Used, 0)), Disk: health(&d), Generation: b.id.Generation(),
		Space: space(&d.Space), History: b.id.history.latest(), KeepsRecords: b.cfg.Records != nil,
		Links: b.cfg.links(), Figures: figures(&d), Scrub: b.cfg.scrubbing(), Location: b.cfg.Location, AddressesSum: b.addresses.sum,
		Leaving: b.leaving.Load(), Revocations: b.id.revocations.report(), ReservedSpace: b.cfg.reservedReport(),
	}
	if b.cfg.AwaitingPurge != nil {
		r.AwaitingPurge = layout.Numbers(b.cfg.AwaitingPurge())
	}
	r.Run, r.LogOrigin, r.LogPosition = b.id.origin.report()
	r.LostKnown, r.LostSum = b.id.lost.confirm()
	r.Lost = layout.Numbers(b.id.lost.unlisted())
	if d.Err != nil {
		r.DiskError = d.Err.Error()
	}
	b.usages.begin()
	changing := b.accepted.copysets() // after the election revision, and before the reports
	all := b.host.Reports()
	if len(b.cached) > len(all) {
		clear(b.cached) // some copysets have been removed
	}
	b.quiet = b.quiet[:0]
	for i := range all {
		if changing[all[i].Copyset] > 0 {
			all[i].Settled, all[i].QuietPeriod = false, 0
		}
		if c, encoded := b.copyset(&all[i]); c != nil {
			r.Copysets = append(r.Copysets, c)
		} else {
			b.quiet = append(b.quiet, encoded...)
		}
	}
	r.ProtoReflect().SetUnknown(b.quiet) // sent as it is; the metaserver reads these reports like the others
	return r
}

// cachedReport is the report of a quiesced copyset, encoded as an element of ChunkserverHeartbeatRequest.copysets.
type cachedReport struct {
	peer    layout.PeerID
	still   uint64
	digest  *digest.Result
	usage   bool // encoded has the usage
	shared  map[layout.VolumeID]int64
	encoded []byte
}

// copysetsField is the number of ChunkserverHeartbeatRequest.copysets.
const copysetsField = 9

// copyset returns a copyset's report, in encoded form if the copyset is quiesced. Most copysets are quiesced and do not
// change, so their reports are encoded only once.
func (b *Beat) copyset(g *multiraft.Report) (awake *metav1.CopysetReport, quiet []byte) {
	d := b.cfg.Digest(g.Copyset)
	if d != nil && d.Peer != g.Peer {
		d = nil
	}
	shared := b.cfg.sharedBytes(g)
	usage := b.usages.due(g, shared)
	m := b.cached[g.Copyset]
	if g.QuietPeriod != 0 && m.still == g.QuietPeriod && m.peer == g.Peer && m.digest == d && m.usage == usage && maps.Equal(m.shared, shared) {
		return nil, m.encoded
	}
	c := copysetReport(g)
	c.UsageKept = g.Leading && !usage
	if usage {
		c.Usage = volumeUsage(g, shared)
	}
	if d != nil {
		c.Digest = &metav1.ReplicaDigest{Index: d.Index, Format: d.Format, Sum: d.Sum[:]}
	}
	if g.QuietPeriod == 0 {
		return c, nil
	}
	text, err := proto.Marshal(c)
	if err != nil {
		return c, nil // the whole request fails, too
	}
	quiet = protowire.AppendBytes(protowire.AppendTag(nil, copysetsField, protowire.BytesType), text)
	b.cached[g.Copyset] = cachedReport{g.Peer, g.QuietPeriod, d, usage, shared, quiet}
	return nil, quiet
}

func health(d *Disk) *metav1.DiskHealth {
	us := func(t time.Duration) uint64 { return uint64(max(t.Microseconds(), 0)) }
	return &metav1.DiskHealth{
		LogSyncs: uint64(d.Syncs.Count), LogSyncP50Us: us(d.Syncs.P50), LogSyncP99Us: us(d.Syncs.P99), LogSyncUsualUs: us(d.UsualSync),
		Reads: uint64(d.Reads.Count), ReadP50Us: us(d.Reads.P50), ReadP99Us: us(d.Reads.P99),
		StalledMs: uint64(d.Stalled.Milliseconds()), OldestMs: uint64(d.Oldest.Milliseconds()), UsageAgeMs: uint64(d.Age.Milliseconds()),
	}
}

func figures(d *Disk) *metav1.Figures {
	return &metav1.Figures{
		ReadsPerSecond: d.In.Operations, ReadBytesPerSecond: d.In.Bytes, WritesPerSecond: d.Out.Operations, WrittenBytesPerSecond: d.Out.Bytes,
		P50Us: uint64(d.Both.P50.Microseconds()), P99Us: uint64(d.Both.P99.Microseconds()), Waiting: uint64(d.Waiting),
	}
}

func (c *Config) links() *metav1.Links {
	if c.Links == nil {
		return nil
	}
	out := &metav1.Links{}
	if c.Metaservers != nil {
		out.Metaservers = c.Metaservers()
	}
	for id, b := range c.Links() {
		if b == nil {
			out.Reached = append(out.Reached, uint64(id))
		} else {
			out.Broken = append(out.Broken, &metav1.BrokenLink{Chunkserver: uint64(id), ForMs: uint64(b.For.Milliseconds()), Cause: b.Cause})
		}
	}
	return out
}

func (c *Config) scrubbing() *metav1.Scrubbing {
	if c.Scrub == nil {
		return nil
	}
	s := c.Scrub()
	out := &metav1.Scrubbing{Unrepairable: uint64(len(s.Bad)), Unreadable: uint64(s.Last.Skipped)}
	if c.Repaired != nil {
		out.Repaired = uint64(c.Repaired())
	}
	for _, f := range s.Bad {
		out.Damaged = append(out.Damaged, &metav1.DamagedBlock{Volume: uint64(f.Volume), Chunk: f.Chunk, Block: f.Block, ContentVersion: f.Version})
	}
	if s.Running {
		out.BeganUnixMs = s.Began.UnixMilli()
		out.DoneBytes = uint64(s.Tally.Verified) * layout.BlockSize
	}
	return out
}

func space(s *Space) *metav1.DiskSpace {
	n := func(v int64) uint64 { return uint64(max(v, 0)) }
	return &metav1.DiskSpace{
		DataFile: n(s.DataFile), Content: n(s.Content), Versions: n(s.Versions), Incoming: n(s.Incoming), Logged: n(s.Logged),
		Reclaimable: n(s.Reclaimable), Spare: n(s.Spare), Holes: n(s.Holes), RaftLog: n(s.RaftLog), Index: n(s.Index),
		Blocks: n(s.Blocks), Pieces: n(s.Pieces), ScatteredChunks: n(s.ScatteredChunks), Moved: n(s.Moved), GivenBack: n(s.GivenBack),
		Reserved: n(s.Reserved), FileSystemSize: n(s.FileSystemSize), FileSystemFree: n(s.FileSystemFree), FileSystem: s.FileSystem,
	}
}

func copysetReport(g *multiraft.Report) *metav1.CopysetReport {
	c := &metav1.CopysetReport{
		Copyset: uint64(g.Copyset), Peer: uint64(g.Peer), Leader: g.Leading, LeaderPeer: uint64(g.LeaderPeer),
		Term: g.Term, Applied: g.Applied, Commit: g.Commit, ConfVersion: g.Members.Version, ConfKept: g.MembersDurable,
		LastIndex: g.LastIndex, LastTerm: g.LastTerm, Salvage: g.Salvaged.Number, Closed: g.Salvaged.Closed,
		LeaderlessMs: uint64(g.Leaderless.Milliseconds()), LeaderlessLonger: g.LeaderlessLonger, SnapshotQueued: g.SendQueued,
		UnappliedBytes: uint64(g.UnappliedBytes), Takeover: g.Takeover, Confirmed: g.Confirmed, Settled: g.Settled, OtherHistory: g.OtherHistory,
		TwoCopies: g.Members.Pair.Active, WaitedMs: uint64(g.Waited.Milliseconds()), Idle: g.Idle,
	}
	for _, p := range slices.SortedFunc(maps.Keys(g.Members.Chunkservers), cmp.Compare) {
		role := metav1.PeerRole_PEER_ROLE_LEARNER
		if g.Members.Voter(p) {
			role = metav1.PeerRole_PEER_ROLE_VOTER
		}
		c.Peers = append(c.Peers, &metav1.Peer{
			Id: uint64(p), Chunkserver: uint64(g.Members.Chunkservers[p]), Role: role, Match: g.Match[p],
			NeedsSnapshot: slices.Contains(g.NeedSnapshot, p), LogBytes: uint64(g.LogBytes[p]), Lags: slices.Contains(g.Lagging, p),
		})
	}
	if t := g.Sending; t != nil {
		c.SnapshotPeer = uint64(t.Peer)
		c.SnapshotDone = uint64(t.Sent.Load())
		c.SnapshotTotal = uint64(t.Total())
	}
	if g.SendErr != nil {
		c.SnapshotError = strings.ToValidUTF8(g.SendErr.Error(), "?") // it may quote the receiver
	}
	c.RemovalChecking = errors.Is(g.RemovalErr, multiraft.ErrChecking)
	if g.RemovalErr != nil && !c.RemovalChecking {
		c.RemovalError = strings.ToValidUTF8(g.RemovalErr.Error(), "?")
	}
	c.Unreadable = errors.Is(g.RemovalErr, apply.ErrUnreadable) || errors.Is(g.SendErr, apply.ErrUnreadable)
	if g.Err != nil {
		c.Error = g.Err.Error()
		c.OutOfSpace = g.OutOfSpace
		c.ReplicaBytes = uint64(g.Bytes)
	}
	return c
}
