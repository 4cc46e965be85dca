package sim

import (
	"slices"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
	"github.com/ashlar-storage/ashlar/internal/control/takeover"
)

// ofPairs reports whether the bug is one of copysets with two replicas.
func (b Bug) ofPairs() bool { return b >= ListedUnconfirmed && b <= StaleCopyServes }

// restores reports whether the bug shows only after a restore of the metadata.
func (b Bug) restores() bool {
	return slices.Contains([]Bug{RevisionUnreported, UnsettledListed, ThirdVoterUnreported, RestoredListKept, TakeoverUnfenced, RecordNotResumed}, b)
}

// decide has a metaserver decide, with the bug.
func (b *bugHooks) decide(a *cluster.Active, s *takeover.State) cluster.Order {
	if a.Record == nil {
		s.Active = s.Active && b.Bug != RecordNotResumed
		return a.Decide(s)
	}
	before := *a.Record
	b.misread(before, s)

	twoVoters := len(a.Members.Conf.GetVoters()) == 2
	ready := slices.ContainsFunc(s.Replicas, func(p takeover.Replica) bool { return s.MayVote(&p) })
	switch {
	case b.Bug == ThirdVoterUnreported && twoVoters && ready && s.Want > 2 && !before.Ordered:
		a.Record = &takeover.Record{Number: before.Number, Token: before.Token, Growing: s.Version}
	case b.Bug == ListedVoterRemoved && len(before.Current) == 2 && before.Has(a.Retiring):
		return cluster.Order{Change: &copyset.MemberChange{Peer: a.Retiring, Kind: copyset.Remove}}
	}

	o := a.Decide(s)
	if b.Bug == ThirdVoterWhileListed && a.Record != nil && a.Record.Growing == s.Version && !a.Record.Ordered {
		kept := *a.Record
		kept.Current = before.Current
		a.Record = &kept
	}
	return o
}

// misread alters the reports so that package takeover omits a check.
func (b *bugHooks) misread(record takeover.Record, s *takeover.State) {
	for i := range s.Replicas {
		p := &s.Replicas[i]
		r := p.Report
		switch {
		case r == nil:
		case b.Bug == ListedUnconfirmed:
			r.Confirmed = record.Token
		case b.Bug == OneVoterAsked && p.Voter && r.Confirmed == record.Token && r.Settled && p.Fenced && len(record.Current) < 2:
			for i := range s.Replicas {
				s.Replicas[i].Report, s.Replicas[i].Fenced = r, true
			}
			return
		case b.Bug == RevisionUnreported:
			p.Fenced = true
		case b.Bug == UnsettledListed && !r.SoleVoter:
			r.Settled = true
		case b.Bug == OldReportBelieved:
			r.Takeover = max(r.Takeover, record.Number)
		}
	}
}

// forget returns the record after a restore, with the bug.
func (b *bugHooks) forget(r takeover.Record, token uint64) takeover.Record {
	if b.Bug == RestoredListKept {
		return r
	}
	return r.Forget(token)
}

// ordering alters an order by the bug, before its chunkserver checks it.
func (b *bugHooks) ordering(p *cluster.Process, o *cluster.Order) {
	if b.Bug == TakeoverUnfenced && o.Action == takeover.TakeOver {
		o.Revision = max(o.Revision, p.Node.Revision)
	}
}
