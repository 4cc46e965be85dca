// Package checker checks the responses that hosts received from a shared volume.
//
// Each block is a register shared by all initiators (register.go), and all responses must be linearizable. A command
// without a response either took effect before a certain moment, or never will:
//
//	aborted, or its session logged out      the response to the abort or logout
//	its connection was lost                 the next response to the same initiator for the same block
//	its host was switched off               the start of its successor
//	its initiator was preempted             the response to the preemption
//
// A write changes a block at most once each time that its gateway begins it, in all copies of the volume together
// (cluster/once.go). Later commands of a preempted initiator have no effect.
//
// Every command completes within progressMax after the last fault. In some runs the metaserver stays down after the other
// faults end. Commands must complete anyway if the gateway ever had an epoch or a number for them. If the volume moves, one
// more move must complete after the last fault.
//
// # Compare and writes
//
// The response to a compare and write may be lost with its connection. A retry gets GOOD if the block has not changed
// since. A second user on the host may get that response by sending the same bytes, until the copyset learns that the
// first user has received it. The model takes that moment from the gateway's message (cluster/receipt.go). If the
// gateway has heard from the initiator but sends no such message, it counts as sent.
package checker

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/hosts/cluster"
)

// Finding is a violation of a guarantee.
type Finding struct {
	// Kind names it: "swap", "miscompare", "banned", "stuck", or the fate of the command whose data are there and should not be.
	Kind string
	Text string
}

func (f Finding) String() string { return f.Kind + ": " + f.Text }

// Checker checks the guarantees of a cluster.
type Checker struct{ *cluster.Cluster }

// New returns the checker of a cluster.
func New(cl *cluster.Cluster) *Checker { return &Checker{cl} }

// Findings returns the violations, and the number of blocks with too many possible histories to check. It must not be
// called in the bubble.
func (k *Checker) Findings() (all []Finding, unchecked int) {
	if k.Finding != nil {
		return []Finding{{"stuck", k.Finding.Error()}}, 0
	}
	b := k.registers()
	all = b.found
	for i, accesses := range b.blocks {
		switch j := checkRegister(accesses); {
		case j.GaveUp:
			unchecked++
		case j.Wrong != nil:
			all = append(all, b.explain(i, &j))
		}
	}
	return all, unchecked
}

const (
	// progressMax is the limit after the last fault for the answers to all commands.
	progressMax = 30 * time.Second
	// settleFor is the time after that for work that no command waits for.
	settleFor = 2 * time.Second
)

// CheckAlone looks for commands that are waiting for the metaserver. Only those of a unit that never got a response
// from it may wait.
func (k *Checker) CheckAlone() {
	k.Mu.Lock()
	defer k.Mu.Unlock()
	for _, c := range k.Commands {
		if c.Fate == cluster.Pending && c.Session.Unit != nil && c.Session.Unit.Attached {
			k.FindLocked(fmt.Errorf("%v has no answer although only the metaserver is away", c))
		}
	}
}

// Finish waits for all commands in flight and for the last move, and reads everything once more.
func (k *Checker) Finish() {
	idle := make(chan struct{})
	k.Tasks.Go(func() {
		k.Users.Wait()
		close(idle)
	})
	late := time.NewTimer(progressMax)
	defer late.Stop()
	select {
	case <-idle:
	case <-late.C:
		k.Mu.Lock()
		for _, c := range k.Commands {
			if c.Fate == cluster.Pending {
				k.FindLocked(fmt.Errorf("%v has no answer %v after the last fault", c, progressMax))
			}
		}
		k.Mu.Unlock()
	}
	k.AwaitLastMove()
	time.Sleep(settleFor)
	k.audit()
}

// audit reads all blocks as a new initiator.
func (k *Checker) audit() {
	h := k.Auditor()
	if !h.Connect(k.Gateways[0]) {
		k.Mu.Lock()
		defer k.Mu.Unlock()
		k.FindLocked(errors.New("nobody can log in any more"))
		return
	}
	c := h.Send(h.Path, cluster.Work{N: cluster.Blocks}, nil)
	late := time.NewTimer(progressMax)
	defer late.Stop()
	select {
	case <-c.Over:
	case <-late.C:
		k.Mu.Lock()
		defer k.Mu.Unlock()
		k.FindLocked(errors.New("nobody can read any more"))
	}
}

// registers are the commands as accesses to single blocks.
type registers struct {
	blocks [cluster.Blocks][]*access
	of     map[*access]*cluster.Command
	found  []Finding
}

func (k *Checker) registers() *registers {
	b := &registers{of: map[*access]*cluster.Command{}}
	made := map[*cluster.Command]*access{} // of compare and writes
	for _, c := range k.Commands {
		mutation := c.Kind != 0
		answered := c.Fate == cluster.Answered && c.Out.Status != cluster.Unsure
		refused := answered && c.Out.Status == cluster.Conflict && c.Tries == 0
		if (!mutation && !answered) || refused {
			continue
		}
		ret, banned := k.bound(c)
		if banned {
			if answered && c.Out.Status != cluster.Conflict {
				b.found = append(b.found, Finding{"banned", fmt.Sprintf("%v was done, and the initiator had been preempted before", c)})
			}
			continue
		}
		known := uint64(cluster.Never)
		if c.Kind == copyset.OpCompareAndWrite {
			known = k.KnownLocked(c)
		}
		for i := range c.N {
			a := &access{
				Kind: c.Kind, Initiator: c.Initiator, Value: c.Value, Expect: c.Expect, Miscompare: c.Out.Status == cluster.Miscompare,
				Known: known, Maybe: !answered || c.Out.Status == cluster.Conflict, Call: c.Call, Ret: ret,
			}
			if !mutation {
				a.Value = 0
				a.Seen = c.Out.Seen[i]
			}
			if c.Kind == copyset.OpCompareAndWrite {
				if c.Repeats != nil && c.Repeats.Fate == cluster.Lost {
					a.Repeats = made[c.Repeats]
				}
				made[c] = a
			}
			b.add(c.First+i, a, c)
			if c.Tries > 1 && c.Kind == copyset.OpWrite { // a part may have been done twice
				more := *a
				more.Maybe = true
				b.add(c.First+i, &more, c)
			}
		}
	}
	for _, accesses := range b.blocks {
		k.settle(accesses, b.of)
	}
	return b
}

func (b *registers) add(block int, a *access, c *cluster.Command) {
	b.blocks[block] = append(b.blocks[block], a)
	b.of[a] = c
}

// bound returns the moment until which a command can have taken effect, as far as that does not depend on other
// commands. banned: the command was sent after a preemption, and cannot take effect.
func (k *Checker) bound(c *cluster.Command) (ret uint64, banned bool) {
	ret = c.Ret
	if c.Fate == cluster.Lost || c.Fate == cluster.Silent {
		ret = cluster.Never
		if h := c.Session.Host; h.Replaced > 0 {
			ret = h.Replaced
		}
	}
	if c.Kind == 0 {
		return ret, false
	}
	for _, p := range k.Meta.Preempted {
		switch {
		case p.Initiator != c.Initiator || p.To < p.From:
		case c.Call < p.From && ret < p.To:
			ret = min(ret, p.From)
		case c.Call < p.From: // it may have waited until the initiator was let in again
		case c.Call < p.To && ret < p.To:
			return ret, true
		}
	}
	return ret, false
}

// settle bounds commands whose connection was lost. When a later command of the initiator on the same block is
// answered, they have taken effect, or never will.
func (k *Checker) settle(accesses []*access, of map[*access]*cluster.Command) {
	for _, a := range accesses {
		c := of[a]
		if c.Fate != cluster.Lost && c.Fate != cluster.Silent {
			continue
		}
		for _, later := range accesses {
			l := of[later]
			if l.Initiator == c.Initiator && l.Call > c.Ret && l.Fate == cluster.Answered && l.Out.Status != cluster.Conflict && l.Out.Status != cluster.Unsure {
				a.Ret = min(a.Ret, l.Ret)
			}
		}
	}
}

// explain lists the commands on a block before the impossible answer.
func (b *registers) explain(block int, j *judgement) Finding {
	wrong := j.Wrong
	f := Finding{Kind: "read"}
	var s strings.Builder
	fmt.Fprintf(&s, "block %d: %v is impossible: %v", block, b.of[wrong], wrong)
	switch {
	case wrong.Miscompare:
		f.Kind = "miscompare"
	case wrong.Kind != 0:
		f.Kind = "swap"
	}
	fmt.Fprintf(&s, "; it may have held %v", j.Have)
	all := b.blocks[block]
	from := wrong.Call
	for _, a := range all {
		if a.Kind != 0 && a.Value == wrong.Seen && wrong.Kind == 0 {
			f.Kind = b.of[a].Fate.String()
			from = min(from, a.Call)
			fmt.Fprintf(&s, "; it saw %v", b.of[a])
		}
	}
	slices.SortFunc(all, func(x, y *access) int { return cmp.Compare(x.Call, y.Call) })
	for i, a := range all {
		if a.Call < wrong.Ret && (a.Ret > from || i+10 < len(all) && all[i+10].Call > wrong.Call) {
			fmt.Fprintf(&s, "\n\t%v (%v, gateway %d)", a, b.of[a].Fate, b.of[a].Session.Gw.ID)
		}
	}
	f.Text = s.String()
	return f
}
