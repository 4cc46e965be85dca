package sim

import (
	"path"
	"strings"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/peerlist"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sideload"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/nemesis"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// Bug is a deliberate bug, which the simulation must find. Most are injected at the chunkserver's boundary with its
// disk, the network and its clients. A few are inside the lease, the applier, the raft node or the block store, and are
// patches of their source (patches_test.go). Those of takeovers are mostly in the metaserver.
type Bug uint8

// The bugs.
const (
	// NoBug is the unmodified system.
	NoBug Bug = iota
	// LogNotSynced: a sync of the log does nothing.
	LogNotSynced
	// BlocksNotSynced: a sync of the data file does nothing.
	BlocksNotSynced
	// NamesNotSynced: a sync of a directory does nothing.
	NamesNotSynced
	// AckBeforeQuorum: a leader assumes that a follower has stored an entry as soon as it is sent.
	AckBeforeQuorum
	// AckBeforeSync: a follower acknowledges entries before it has synced them.
	AckBeforeSync
	// AckBeforeCommit: a mutation is acknowledged when it is proposed.
	AckBeforeCommit
	// VoteForgotten: a chunkserver that lost its disk restarts under its old peer id.
	VoteForgotten
	// EpochUnchecked: a mutation of an old epoch is executed like one of the current epoch.
	EpochUnchecked
	// RetryTwice: a retried mutation is executed again.
	RetryTwice
	// WriteSplit: a write of several blocks is two entries.
	WriteSplit
	// CompareApart: a compare and write is a read and then a write.
	CompareApart
	// FollowerReads: reads are served by any replica.
	FollowerReads
	// LeaseUnchecked: a peer that believes it is the leader serves reads without a lease.
	LeaseUnchecked
	// WritesLost: some writes to the data file are dropped.
	WritesLost
	// ListNotSynced: the list of peers is replaced without a sync.
	ListNotSynced
	// BlocksReusedEarly: an entry's blocks are freed while it is still in the log.
	BlocksReusedEarly
	// WrongByte: a read returns a wrong byte, rarely.
	WrongByte
	// ReplicaChanged: a replica modifies a block on its own, with a valid checksum.
	ReplicaChanged
	// LeaseTooLong: some leaders hold a lease for 1.5 times the ticks that their followers promised.
	LeaseTooLong
	// ClockDrifts: some clocks run at half the speed of the others.
	ClockDrifts
	// NoQuarantine: a restarted chunkserver votes immediately.
	NoQuarantine
	// TicksMadeUp: a suspended process makes up the ticks that it missed.
	TicksMadeUp
	// LeaseInTransfer: a leader keeps its lease during a leadership transfer.
	LeaseInTransfer
	// CommitForgotten: a restarted chunkserver forgets which entries after its last checkpoint were committed.
	CommitForgotten
	// PromiseForgotten: a late vote rejection makes a follower forget the leader that it has just acknowledged.
	PromiseForgotten
	// OlderServes: a chunkserver whose directory is a stale copy takes part until a metaserver rejects it.
	OlderServes
	// KeepEarly: a copyset gets the KEEP of a cut before the others have acknowledged its HOLD.
	KeepEarly
	// HoldLost: a new leader does not know the hold of a cut.
	HoldLost
	// AbandonUnnoticed: a cut treats a rejected KEEP as a success.
	AbandonUnnoticed
	// HoldFirst: the hold is checked before the stored outcomes.
	HoldFirst
	// NewerInVersion: a lagging replica repairs a block with the newest data, and captures it in a version.
	NewerInVersion
	// AheadInherited: a flatten or a partial write takes a repaired block with later entries from a base.
	AheadInherited
	// TailDropped: a survivor that restarts before its salvage drops the entries that it does not know to be committed.
	TailDropped
	// TermTooLow: a salvage starts in the survivor's next term.
	TermTooLow
	// OldMembersAnswered: a salvaged peer rejects the messages of the old members, and so tells them its term.
	OldMembersAnswered
	// OpenedEarly: a host's command opens a closed copyset.
	OpenedEarly
	// LostUnchecked: lost chunkservers restart without the directory check.
	LostUnchecked
	// RemovedPeerVotes: a removed peer votes for a candidate that lacks entries that it does not know to be committed.
	RemovedPeerVotes
	// WriteUnrecorded: a write to an existing leaf does not raise the leaf's log index.
	WriteUnrecorded
	// EqualChecksumKept: a raft snapshot omits a block that was overwritten with other data of the same checksum.
	EqualChecksumKept
	// KeptFreed: an installation frees all blocks of the old content, including those that it keeps.
	KeptFreed
	// KeptNotDurable: an installation assumes that the last checkpoint has the blocks that it keeps, although they may have moved.
	KeptNotDurable
	// MergeNotRepeated: an installation uses the addresses of its first merge, although blocks have moved since.
	MergeNotRepeated
	// HaveTooNew: the receiver of a raft snapshot names the entry after its checkpoint.
	HaveTooNew
	// StagingTakenAsCurrent: a resumed raft snapshot omits the staged leaves, even if they were written since.
	StagingTakenAsCurrent
	// StagingNotSynced: a staging is recorded before its blocks are synced.
	StagingNotSynced
	// VersionsNotRelocated: defragmentation frees a block that it has moved, but the leaves of versions keep its old address.
	VersionsNotRelocated
	// FreedBeforeDurable: the gap that a moved block leaves may be used before a checkpoint has its new address.
	FreedBeforeDurable
	// OverwrittenExchanged: the copy of a block that a version shares replaces the data that a host has written since.
	OverwrittenExchanged
	// ChecksumProves: a repair takes any copy with the block's checksum for the same version.
	ChecksumProves
	// ReadUnpinned: the blocks of a direct read may be reused while it is in flight.
	ReadUnpinned
	// LeaseInPause: a virtual machine relies on its lease, although its clock stands still in a pause.
	LeaseInPause
	// TermUnchecked: a voter confirms a read although it is in a later term.
	TermUnchecked
	// SupplyOverwrites: a SUPPLY also writes the blocks that are filled.
	SupplyOverwrites
	// SupplyUnnumbered: a SUPPLY of an earlier fill takes effect.
	SupplyUnnumbered
	// LostSupplied: a SUPPLY writes the blocks that a salvage has lost.
	LostSupplied
	// SupplyForgetsExchange: a SUPPLY counts as a change, which ends the exchanges in its range.
	SupplyForgetsExchange
	// UnfilledForgotten: the rejection of a command that needs an unfilled block is not stored.
	UnfilledForgotten
	// ListedUnconfirmed: two voters are listed as current without a confirmation.
	ListedUnconfirmed
	// OneVoterAsked: two voters are listed on the report of one.
	OneVoterAsked
	// RevisionUnreported: a voter is listed although it may still obey an earlier metaserver.
	RevisionUnreported
	// UnsettledListed: a voter is listed although a change or takeover is under way there.
	UnsettledListed
	// OldReportBelieved: a report from before an ordered takeover ends that order.
	OldReportBelieved
	// ThirdVoterWhileListed: two voters stay listed while a third one is promoted.
	ThirdVoterWhileListed
	// ThirdVoterUnreported: a third voter is promoted without reports from the other two.
	ThirdVoterUnreported
	// ListedVoterRemoved: a listed voter is removed by a membership change instead of a takeover.
	ListedVoterRemoved
	// LateOrderObeyed: a replica repeats a takeover that it has applied.
	LateOrderObeyed
	// CampaignAtOnce: a survivor does not wait for the end of the old leader's lease.
	CampaignAtOnce
	// RestoredListKept: a restore of the metadata keeps its list of current replicas.
	RestoredListKept
	// TakeoverUnfenced: a chunkserver obeys the takeover of an earlier metaserver.
	TakeoverUnfenced
	// WitnessReverted: the metadata goes back in time, and no metaserver notices.
	WitnessReverted
	// RecordNotResumed: metadata from a time with one or three replicas changes two voters by the ordinary rules.
	RecordNotResumed
	// StaleCopyServes: OlderServes in a copyset with two replicas.
	StaleCopyServes
	bugs
)

var bugNames = [bugs]string{
	"none", "LogNotSynced", "BlocksNotSynced", "NamesNotSynced", "AckBeforeQuorum", "AckBeforeSync", "AckBeforeCommit",
	"VoteForgotten", "EpochUnchecked", "RetryTwice", "WriteSplit", "CompareApart", "FollowerReads", "LeaseUnchecked",
	"WritesLost", "ListNotSynced", "BlocksReusedEarly", "WrongByte", "ReplicaChanged", "LeaseTooLong", "ClockDrifts", "NoQuarantine",
	"TicksMadeUp", "LeaseInTransfer", "CommitForgotten", "PromiseForgotten",
	"OlderServes", "KeepEarly", "HoldLost", "AbandonUnnoticed", "HoldFirst", "NewerInVersion", "AheadInherited",
	"TailDropped", "TermTooLow", "OldMembersAnswered", "OpenedEarly", "LostUnchecked",
	"RemovedPeerVotes",
	"WriteUnrecorded", "EqualChecksumKept", "KeptFreed", "KeptNotDurable", "MergeNotRepeated", "HaveTooNew",
	"StagingTakenAsCurrent", "StagingNotSynced",
	"VersionsNotRelocated", "FreedBeforeDurable", "OverwrittenExchanged",
	"ChecksumProves", "ReadUnpinned", "LeaseInPause", "TermUnchecked",
	"SupplyOverwrites", "SupplyUnnumbered", "LostSupplied", "SupplyForgetsExchange", "UnfilledForgotten",
	"ListedUnconfirmed", "OneVoterAsked", "RevisionUnreported", "UnsettledListed", "OldReportBelieved", "ThirdVoterWhileListed",
	"ThirdVoterUnreported", "ListedVoterRemoved", "LateOrderObeyed", "CampaignAtOnce", "RestoredListKept", "TakeoverUnfenced",
	"WitnessReverted", "RecordNotResumed", "StaleCopyServes",
}

func (b Bug) String() string { return bugNames[b] }

// aging reports whether the bug needs blocks that move, or are reused soon.
func (b Bug) aging() bool {
	return b >= VersionsNotRelocated && b <= OverwrittenExchanged || b == ReadUnpinned
}

// fills reports whether the bug needs a fill.
func (b Bug) fills() bool { return b >= SupplyOverwrites && b <= UnfilledForgotten }

// pauses reports whether the bug needs a clock that stands still. The other bugs run on bare metal, where no confirmation
// hides a mistake of the lease.
func (b Bug) pauses() bool { return b == LeaseInPause || b == TermUnchecked }

// bugHooks are the hooks through which a bug acts.
type bugHooks struct {
	Bug
	fresh layout.Seq // the last made-up sequence number
	given map[given]uint64
	// holders are the chunkservers that led each copyset at its last HOLD.
	holders map[layout.CopysetID]*cluster.Process
}

// given names the log of a copyset in a process. Its value is the last entry whose blocks were given
// back.
type given struct {
	process *cluster.Process
	copyset layout.CopysetID
}

// freshSeq is above all sequence numbers that clients use.
const freshSeq = 1000

// disk puts the bug between a chunkserver and its disk.
func (b *bugHooks) disk(p *cluster.Process, fs vfs.FS) vfs.FS {
	n := p.Node
	switch b.Bug {
	case LogNotSynced:
		return &nemesis.LyingFS{FS: fs, Unsynced: func(name string) bool { return strings.HasPrefix(name, "log/") }}
	case BlocksNotSynced:
		return &nemesis.LyingFS{FS: fs, Unsynced: func(name string) bool { return name == cluster.BlocksFile }}
	case StagingNotSynced:
		return &nemesis.LyingFS{FS: fs, Unsynced: func(name string) bool {
			t := n.Cluster.Current()
			return name == cluster.BlocksFile && t != nil && t.Name() == cluster.TaskReceive
		}}
	case ListNotSynced:
		return &nemesis.LyingFS{FS: fs, Unsynced: func(name string) bool { return strings.HasPrefix(path.Base(name), peerlist.Name) }}
	case NamesNotSynced:
		return &nemesis.LyingFS{FS: fs, UnsyncedDirs: true}
	case WritesLost:
		return &nemesis.LyingFS{FS: fs, Write: func(name string, off int64) int64 {
			if name == cluster.BlocksFile && off > 0 && n.Rand.IntN(8) == 0 {
				return -1
			}
			return off
		}}
	}
	return fs
}

// opened is called when a chunkserver that starts has opened its disk.
func (b *bugHooks) opened(p *cluster.Process) error {
	switch b.Bug {
	case CommitForgotten:
		return forgetCommits(p.Log, p.Store)
	case TailDropped:
		return dropTail(p)
	}
	return nil
}

// added is called with each new chunkserver.
func (b *bugHooks) added(n *cluster.Node) {
	if b.Bug == ClockDrifts && n.ID%2 == 1 {
		n.Clock.Rate /= 2
	}
}

// configure builds the bug into a chunkserver that starts.
func (b *bugHooks) configure(p *cluster.Process, cfg *multiraft.Config) {
	switch {
	case b.Bug == LeaseTooLong && p.Node.ID%2 == 1:
		cfg.ElectionTicks += cfg.ElectionTicks / 2
		cfg.QuietTicks = max(cfg.QuietTicks, cfg.ElectionTicks)
	case b.Bug == NoQuarantine: // New sees a clock that is an hour behind, so the quarantine is over when the host runs
		cfg.Clock = func() time.Duration {
			if p.Host == nil {
				return p.Clock() - time.Hour
			}
			return p.Clock()
		}
	case b.Bug == LeaseInPause:
		cfg.TrustClock = true
	case b.Bug == OlderServes, b.Bug == LostUnchecked, b.Bug == StaleCopyServes:
		cfg.DirUnconfirmed = false
	}
}

// pretend tells a chunkserver that a peer has stored the entries of a message. The peer itself never said so.
func pretend(p *cluster.Process, m multiraft.Message, from layout.ChunkserverID) {
	if r := stored(m.Raft); r != nil && p != nil && p.Host != nil {
		p.Host.Deliver(from, []multiraft.Message{{Copyset: m.Copyset, Raft: r}})
	}
}

// sent is called with messages that leave a chunkserver, received with messages that arrive at one.
func (b *bugHooks) sent(p *cluster.Process, to layout.ChunkserverID, msgs []multiraft.Message) {
	for _, m := range msgs {
		if b.Bug == AckBeforeQuorum {
			pretend(p, m, to)
		}
	}
}

func (b *bugHooks) received(p *cluster.Process, from layout.ChunkserverID, msgs []multiraft.Message) {
	for _, m := range msgs {
		if b.Bug == AckBeforeSync {
			pretend(p.Node.Cluster.Nodes[from-1].Process, m, p.Node.ID)
		}
	}
}

// ignoreTerm gives each response to a query the term of its receiver. The voters respond in any term, because the runs with
// a bug have Plan.PreviousRelease.
func (b *bugHooks) ignoreTerm(p *cluster.Process, m *multiraft.Message) {
	if b.Bug != TermUnchecked || m.Raft.GetType() != raftpb.MsgReadIndexResp {
		return
	}
	if g := p.Host.Group(m.Copyset); g != nil {
		m.Raft.Term = new(g.Report().Term)
	}
}

// crashed is called when a chunkserver has crashed.
func (b *bugHooks) crashed(n *cluster.Node) {
	if b.Bug == VoteForgotten && n.Rand.IntN(4) == 0 {
		n.Format()
	}
}

// read serves a read, with the bug.
func (b *bugHooks) read(p *cluster.Process, s *cluster.Copyset, o *cluster.Operation, a *multiraft.Access, dst []byte, g *multiraft.Group) multiraft.Reply {
	off := o.Offset()
	if b.Bug == FollowerReads {
		if cs, err := p.Store.Copyset(s.ID); err == nil {
			if _, err = cs.Read(s.Chunk, off, dst, nil); err == nil {
				return multiraft.Reply{Status: multiraft.Done, Outcome: copyset.Outcome{Code: copyset.OK}}
			}
		}
		return multiraft.Reply{Status: multiraft.NotReady}
	}
	r := p.ServeRead(s, o, a, dst, g)
	switch {
	case b.Bug == LeaseUnchecked && g.Leading() && r.Status == multiraft.NotReady:
		if cs, err := p.Store.Copyset(s.ID); err == nil {
			if _, err = cs.Read(s.Chunk, off, dst, nil); err == nil {
				return multiraft.Reply{Status: multiraft.Done, Outcome: copyset.Outcome{Code: copyset.OK}}
			}
		}
	case b.Bug == WrongByte && p.Node.Rand.IntN(64) == 0:
		dst[p.Node.Rand.IntN(len(dst))] ^= 1
	}
	return r
}

// propose serves a mutation, with the bug.
func (b *bugHooks) propose(p *cluster.Process, g *multiraft.Group, cmd *copyset.Command) multiraft.Reply {
	cl := p.Node.Cluster
	ok := multiraft.Reply{Status: multiraft.Done, Outcome: copyset.Outcome{Code: copyset.OK}}
	switch {
	case b.Bug == OpenedEarly:
		openEarly(p, g, cmd)
	case cmd.Seq == 0:
	case b.Bug == AckBeforeCommit && cmd.Op == copyset.OpWrite && g.Leading():
		g.Propose(cmd, &cluster.Waiter{})
		return ok
	case b.Bug == EpochUnchecked:
		if now := cl.Epochs[cmd.Initiator]; cmd.Fence.Epoch < now {
			cmd.Fence.Epoch = now
			b.fresh++
			cmd.Seq = b.fresh
			cmd.LowWater = 0
		}
	case b.Bug == RetryTwice:
		b.fresh++
		cmd.Seq = b.fresh
		cmd.LowWater = 0
	case b.Bug == WriteSplit && cmd.Op == copyset.OpWrite && cmd.Length > layout.BlockSize:
		half := *cmd
		half.Length = cmd.Length / 2 / copyset.SectorSize * copyset.SectorSize
		half.CRCs = nil
		half.Payload = cmd.Payload[:half.Length]
		if r := p.ProposeOnce(g, &half); r.Status != multiraft.Done || r.Outcome.Code != copyset.OK {
			return r
		}
		b.fresh++
		cmd.Offset += half.Length
		cmd.Length -= half.Length
		cmd.CRCs = nil
		cmd.Payload = cmd.Payload[half.Length:]
		cmd.Seq = b.fresh
		cmd.LowWater = 0
	case b.Bug == CompareApart && cmd.Op == copyset.OpCompareAndWrite:
		n := cmd.Length
		dst := make([]byte, n)
		a := &multiraft.Access{Initiator: cmd.Initiator, Fence: cmd.Fence, Access: cmd.Access}
		if _, r := g.Read(cmd.Chunk, cmd.Offset, dst, nil, a); r.Status != multiraft.Done || r.Outcome.Code != copyset.OK {
			return r
		}
		for i := range dst {
			if dst[i] != cmd.Payload[i] {
				return multiraft.Reply{Status: multiraft.Done, Outcome: copyset.Outcome{Code: copyset.Miscompare, Offset: uint32(i)}}
			}
		}
		cl.Sleep(cluster.Latency)
		cmd.Op = copyset.OpWrite
		cmd.Payload = cmd.Payload[n:]
	}
	r := p.ProposeOnce(g, cmd)
	switch b.Bug {
	case BlocksReusedEarly:
		k := given{p, g.ID()}
		b.given[k] = giveBack(p.Log, p.Store, g.ID(), b.given[k])
	case ReplicaChanged:
		if cs, err := p.Store.Copyset(g.ID()); err == nil && p.Node.Rand.IntN(16) == 0 {
			_ = cs.Write(cmd.Chunk, 0, make([]byte, layout.BlockSize), nil) // on a store that works
		}
	}
	if b.cuts() {
		return b.answered(p, g, cmd, r)
	}
	return r
}

// stored returns the answer to a MsgApp that its entries are stored, nil if it has none.
func stored(m *raftpb.Message) *raftpb.Message {
	es := m.GetEntries()
	if m.GetType() != raftpb.MsgApp || len(es) == 0 {
		return nil
	}
	return &raftpb.Message{
		Type: raftpb.MsgAppResp.Enum(), From: new(m.GetTo()), To: new(m.GetFrom()), Term: new(m.GetTerm()), Index: new(es[len(es)-1].GetIndex()),
	}
}

// forgetCommits sets the commit index of each copyset's log back to its last checkpoint.
func forgetCommits(log *raftlog.Log, store *blockstore.Store) error {
	for _, id := range log.Copysets() {
		g, ok := log.Group(id)
		cs, err := store.Copyset(id)
		if !ok || err != nil || g.HardState() == nil {
			continue
		}
		hard := g.HardState()
		index, _ := cs.Durable()
		hard.Commit = new(min(hard.GetCommit(), index))
		if err = log.Append([]raftlog.Update{{Copyset: id, HardState: hard}}); err != nil {
			return err
		}
	}
	return nil
}

// giveBack frees the blocks of the log entries behind the index given, although the log still has them. It returns
// the last index.
func giveBack(log *raftlog.Log, store *blockstore.Store, id layout.CopysetID, given uint64) uint64 {
	g, ok := log.Group(id)
	if !ok {
		return given
	}
	first, err1 := g.FirstIndex()
	last, err2 := g.LastIndex()
	if err1 != nil || err2 != nil {
		return given
	}
	for i := max(first, given+1); i <= last; i++ {
		if term, err := g.Term(i); err == nil {
			store.ReleaseBlocks(sideload.BlocksOf(g.Extents(i, term)))
		}
		given = i
	}
	return given
}
