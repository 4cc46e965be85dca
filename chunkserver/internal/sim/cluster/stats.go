package cluster

import (
	"fmt"
	"time"
)

// Stats count the events of one simulation, or of several (Add).
type Stats struct {
	// Operations that clients asked for. Moves: operations abandoned for a new epoch.
	Operations, Moves int
	// Crashes of chunkservers, PowerCuts of all at once, Refused starts.
	Crashes, PowerCuts, Refused int
	// Partitions, Pauses of a process, Skips of its clock, requested Transfers of leadership; Faults of all kinds.
	Partitions, Pauses, Skips, Transfers, Faults int
	// MachinePauses in which the clock stood still, and the requests and responses that were HeldInGateway by one.
	MachinePauses, HeldInGateway int
	// Packets sent, Lost and Doubled.
	Packets, Lost, Doubled int
	// DiskChanges: writes, syncs and the like. Images sent, Installed images, Repaired blocks.
	DiskChanges, Images, Installed, Repaired int
	// Differences that were Interrupted. Of the installed ones, those that Kept old blocks, that Resumed an earlier one, and
	// those of them whose receiver had restarted in between.
	Interrupted, Kept, Resumed, ResumedAfterRestart int
	// Trims of a Scatterer.
	Trims int
	// Replaced peers, and Digests of replicas.
	Replaced, Digests int
	// Voters Added and Removed without a counterpart, peers ReplacedInPlace, OnlyReplicaMoves, learners TakenBack.
	Added, Removed, ReplacedInPlace, OnlyReplicaMoves, TakenBack int
	// FailedReads of intact data during read outages.
	FailedReads int
	// DirectReads that were served, those whose leader was Deposed meanwhile, and others that Failed.
	DirectReads, DirectReadsDeposed, DirectReadsFailed int
	// ReadsAwaitingQuorum had their result before their confirmation.
	ReadsAwaitingQuorum int
	// Gathered: blocks moved by defragmentation. Versions of volumes taken.
	Gathered, Versions int
	// Blocks that defragmentation has copied, by its rule. Of these, ReturnedFull and RewrittenFull on disks at least 95 % full.
	Returned, Rewritten, Evacuated, ReturnedFull, RewrittenFull int
	// Cuts that succeeded, and CutsFailed.
	Cuts, CutsFailed int
	// Clones, and their Rollbacks and Flattens.
	Clones, Rollbacks, Flattens int
	// Fills, and the Fetches of their hosts.
	Fills, Fetches int
	// Damages by faulty disks, disks that were temporarily Full, Refusals of writes by full disks.
	Damages, Full, Refusals int
	// AllSlow runs checked progress while all disks were slow.
	AllSlow int
	// PutBack: disks replaced with stale copies.
	PutBack int
	// Salvages, and those of them whose survivor had every acknowledged entry.
	Salvages, SalvagesCurrent int
	// Takeovers that were ordered, and the PlannedTakeovers among them. QuiescedTakeovers are orders that have reached a quiesced peer.
	Takeovers, PlannedTakeovers, QuiescedTakeovers int
	// OverdueTakeovers are those for which only the clients' waits have spoken.
	OverdueTakeovers int
	// Listings of two current replicas, ThirdVoters that were allowed, and stale copies accepted with the file NEWEST.
	Listings, ThirdVoters, StaleAccepted int
	// Failovers of the metaserver, and Restores of its metadata.
	Failovers, Restores int
	// Hopeless runs lost blocks, or most replicas of a copyset, because too many disks were faulty.
	Hopeless int
	// Irreparable counts the reads of a Damage that failed, as they should.
	Irreparable int
	// Unchecked histories took too long to check.
	Unchecked int
	// Time is the simulated time.
	Time time.Duration
}

// counts are all but Time.
func (s *Stats) counts() []*int {
	return []*int{
		&s.Operations, &s.Moves, &s.Crashes, &s.PowerCuts, &s.Refused, &s.Partitions, &s.Pauses, &s.Skips, &s.Transfers, &s.Faults,
		&s.Packets, &s.Lost, &s.Doubled, &s.DiskChanges, &s.Images, &s.Installed, &s.Repaired, &s.Replaced, &s.Digests,
		&s.Gathered, &s.Versions, &s.Cuts, &s.CutsFailed, &s.Clones, &s.Rollbacks, &s.Flattens, &s.Damages, &s.Full, &s.Refusals, &s.PutBack, &s.Hopeless, &s.Unchecked,
		&s.Salvages, &s.SalvagesCurrent, &s.Irreparable, &s.AllSlow, &s.Fills, &s.Fetches,
		&s.Added, &s.Removed, &s.ReplacedInPlace, &s.OnlyReplicaMoves, &s.TakenBack, &s.FailedReads,
		&s.Interrupted, &s.Kept, &s.Resumed, &s.ResumedAfterRestart, &s.Trims,
		&s.Returned, &s.Rewritten, &s.Evacuated, &s.ReturnedFull, &s.RewrittenFull,
		&s.MachinePauses, &s.HeldInGateway, &s.ReadsAwaitingQuorum,
		&s.DirectReads, &s.DirectReadsDeposed, &s.DirectReadsFailed,
		&s.Takeovers, &s.PlannedTakeovers, &s.OverdueTakeovers, &s.QuiescedTakeovers, &s.Listings, &s.ThirdVoters, &s.StaleAccepted, &s.Failovers, &s.Restores,
	}
}

// Add adds the counts of t.
func (s *Stats) Add(t *Stats) {
	more := t.counts()
	for i, n := range s.counts() {
		*n += *more[i]
	}
	s.Time += t.Time
}

// String returns all counts in one line.
func (s *Stats) String() string {
	return fmt.Sprintf("%d operations (%d abandoned), %d faults: %d crashes, %d power cuts, %d partitions, %d stops, %d clock jumps, "+
		"%d transfers; %d packets (%d lost, %d doubled), %d changes of disks, "+
		"%d images (%d interrupted, %d installed: %d kept blocks, %d resumed, %d after a restart), %d trims, %d peers replaced, %d digests, "+
		"%d voters added, %d removed, %d replaced in place, %d moves of the only replica, %d learners taken back, %d failed reads, "+
		"%d pauses of machines (%d held in a gateway), %d reads waited for a quorum, "+
		"%d direct reads (%d more of a deposed leader, %d failed), "+
		"%d blocks gathered (of %d returned, %d rewritten and %d evacuated; %d returned and %d rewritten on full disks), "+
		"%d versions, %d cuts (%d more failed), %d clones (%d rollbacks, %d flattens), %d fills (%d fetches), "+
		"%d damages of disks (%d runs beyond repair), %d repairs, %d full disks (%d refusals), "+
		"%d takeovers (%d planned, %d overdue, %d quiesced), %d lists of two, %d third voters, %d failovers, %d restores, %d stale copies accepted, "+
		"%d runs on slow disks, %d older copies, %d salvages (%d from a current survivor), %d not checked; %v simulated",
		s.Operations, s.Moves, s.Faults, s.Crashes, s.PowerCuts, s.Partitions, s.Pauses, s.Skips,
		s.Transfers, s.Packets, s.Lost, s.Doubled, s.DiskChanges,
		s.Images, s.Interrupted, s.Installed, s.Kept, s.Resumed, s.ResumedAfterRestart, s.Trims, s.Replaced, s.Digests,
		s.Added, s.Removed, s.ReplacedInPlace, s.OnlyReplicaMoves, s.TakenBack, s.FailedReads,
		s.MachinePauses, s.HeldInGateway, s.ReadsAwaitingQuorum,
		s.DirectReads, s.DirectReadsDeposed, s.DirectReadsFailed,
		s.Gathered, s.Returned, s.Rewritten, s.Evacuated, s.ReturnedFull, s.RewrittenFull,
		s.Versions, s.Cuts, s.CutsFailed, s.Clones, s.Rollbacks, s.Flattens, s.Fills, s.Fetches, s.Damages, s.Hopeless, s.Repaired, s.Full, s.Refusals,
		s.Takeovers, s.PlannedTakeovers, s.OverdueTakeovers, s.QuiescedTakeovers, s.Listings, s.ThirdVoters, s.Failovers, s.Restores, s.StaleAccepted,
		s.AllSlow, s.PutBack, s.Salvages, s.SalvagesCurrent, s.Unchecked, s.Time.Round(time.Second))
}
