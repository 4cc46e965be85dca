package raftnode

import "testing"

type replies []Status

func (r *replies) Done(answer Reply) { *r = append(*r, answer.Status) }

func TestProposalLimits(t *testing.T) {
	for _, c := range []struct {
		what   string
		limits proposalLimits
		want   int
	}{
		{"count", proposalLimits{Count: 2, Bytes: 100, TotalBytes: 100}, 2},
		{"bytes", proposalLimits{Count: 9, Bytes: 30, TotalBytes: 100}, 3},
		{"bytes of all groups", proposalLimits{Count: 9, Bytes: 100, TotalBytes: 45}, 3}, // 10 are another group's
	} {
		total := &proposalBytes{}
		other := newProposals(proposalLimits{9, 100, 100}, total)
		theirs, _ := other.Admit(1, 10, &replies{})
		s := newProposals(c.limits, total)
		got := &replies{}
		var admitted []*Proposal
		for id := range uint64(9) {
			p, ok := s.Admit(id, 10, got)
			if !ok {
				s.Finish(p, Reply{Status: Busy})
				break
			}
			admitted = append(admitted, p)
		}
		if len(admitted) != c.want || len(*got) != 1 {
			t.Errorf("%s: %d were admitted, %v", c.what, len(admitted), *got)
		}
		for _, p := range append(admitted, nil) {
			if p == nil {
				other.Finish(theirs, Reply{})
				continue
			}
			s.Finish(p, Reply{})
		}
		if n, b := s.Waiting(); n != 0 || b != 0 || total.Bytes() != 0 {
			t.Errorf("%s: %d of %d bytes are still counted, %d in all", c.what, n, b, total.Bytes())
		}
	}
}

// TestProposalOnce: each is answered once, whoever is quicker.
func TestProposalOnce(t *testing.T) {
	s := newProposals(proposalLimits{9, 99, 99}, &proposalBytes{})
	got := &replies{}
	for id := range uint64(3) {
		p, _ := s.Admit(id, 1, got)
		if !s.Expect(p) {
			t.Fatal("not expected")
		}
	}
	s.Finish(s.Take(1), Reply{})
	if s.Take(1) != nil || len(s.mu.m) != 2 {
		t.Error("taken twice")
	}
	s.Abandon(Reply{Status: NotReady}, false)
	if s.Take(0) != nil || len(*got) != 3 {
		t.Errorf("after they were abandoned: %v", *got)
	}
	p, _ := s.Admit(7, 1, got)
	if !s.Expect(p) {
		t.Error("another term, and nothing is expected")
	}
	s.Abandon(Reply{Status: Failed}, true)
	if p, _ = s.Admit(8, 1, got); s.Expect(p) {
		t.Error("expected after the end")
	}
	s.Finish(p, Reply{Status: Failed})
	if n, _ := s.Waiting(); n != 0 || len(*got) != 5 {
		t.Errorf("%d wait, %v", n, *got)
	}
}

// replied notes the reply to a proposal.
type replied struct{ r Reply }

func (w *replied) Done(r Reply) { w.r = r }

// TestAbandonedProposalIsOpen: of what was proposed nobody says that it was not.
func TestAbandonedProposalIsOpen(t *testing.T) {
	for given, want := range map[Status]Status{NotLeader: NotReady, Failed: Failed} {
		s := newProposals(proposalLimits{Count: 9, Bytes: 9, TotalBytes: 9}, &proposalBytes{})
		w := &replied{}
		if p, ok := s.Admit(7, 1, w); !ok || !s.Expect(p) {
			t.Fatal("not expected")
		}
		s.Abandon(Reply{Status: given, Leader: 3}, false)
		if w.r.Status != want || s.Take(7) != nil {
			t.Errorf("given %v: %+v", given, w.r)
		}
	}
}
