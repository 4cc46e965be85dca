package cluster

import (
	"bytes"
	"errors"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// scriptStepMax limits each wait of a script, and scriptRest is enough for a checkpoint and the truncation of the log.
	scriptStepMax = 30 * time.Second
	scriptRest    = 2 * time.Second
	// CheckReturns fills returnLeaves leaves, and changes at most missedMax of them in each of its absences.
	returnLeaves, missedMax, absences = 32, 4, 3
	// meetings is the number of times that CheckTwoHistories lets the two replicas meet.
	meetings = 3
)

// errOff keeps a chunkserver from starting.
var errOff = errors.New("sim: powered off")

// Script reduces a plan with two replicas to a run whose only faults are those of a script.
func (p *Plan) Script() {
	p.Calm()
	p.Scripted = true
	p.Hasty = false
	p.ReplaceAfter = time.Hour
	p.ThinkMax = 60 * time.Millisecond
	p.TailEntries, p.RetainBytes = 1, 0
}

// PowerOff crashes a chunkserver, and keeps it down.
func (n *Node) PowerOff() {
	n.Lost = errOff
	if n.Process != nil {
		n.Process.Crash()
	}
}

func (n *Node) powerOn() {
	n.Lost = nil
	n.Start()
}

// await waits until a step of a script is done. Otherwise it ends the run.
func (t *Pair) await(what string, done func() bool) {
	for end := t.Now + scriptStepMax; !done(); t.Sleep(moveStep) {
		if t.Now > end {
			t.Find("no %s within %v", what, scriptStepMax)
		}
	}
}

// awaitBoth waits until the clients are done and two replicas are listed, and returns their chunkservers in a random order.
func (t *Pair) awaitBoth() (a, b *Node) {
	t.await("list of two", func() bool { return t.Done() && t.Stable() })
	t.Sleep(scriptRest)
	i := t.Dice.IntN(2)
	return t.Current()[i], t.Current()[1-i]
}

// CheckReturns keeps a replica away during a few writes, several times. Its raft snapshot may have at most twice
// the size of what it has missed.
func (t *Pair) CheckReturns() {
	const leafBytes = scatterBlocks * layout.BlockSize
	host := newVolumeHost(t.Cluster, 0, scatterVolume)
	for leaf := range uint32(returnLeaves) {
		host.writeBlocks(leaf*leafBlocks, host.newData(scatterBlocks))
	}

	for range absences {
		stays, away := t.awaitBoth()
		away.PowerOff()
		missed := 1 + t.Dice.IntN(missedMax)
		for range missed {
			host.writeBlocks(t.Dice.Uint32N(returnLeaves)*leafBlocks, host.newData(scatterBlocks))
		}
		t.Sleep(scriptRest)
		if t.Dice.IntN(2) == 0 {
			stays.Process.Crash()
			t.await("restart", stays.serves)
		}

		before := stays.Process.Host.SnapshotBytes()
		away.powerOn()
		t.await("return", t.Stable)
		copied := stays.Process.Host.SnapshotBytes() - before
		if copied > int64(2*missed*leafBytes) {
			t.Find("chunkserver %d has missed %d bytes, and has received %d", away.ID, missed*leafBytes, copied)
		}
	}
}

// CheckStopsInTurn stops both chunkservers of an idle copyset, one after the other. Only the first starts again, and must serve.
func (t *Pair) CheckStopsInTurn() {
	host := newVolumeHost(t.Cluster, 0, scatterVolume)
	host.writeBlocks(0, host.newData(1))
	first, second := t.awaitBoth()
	t.Sleep(zombieMax) // the commands of gateways that hang are requests too
	before := t.Stats.Takeovers
	for _, n := range []*Node{first, second} {
		n.Process.Leaving = t.Dice.IntN(2) == 0
		t.Sleep(t.Within(scriptRest))
		n.PowerOff()
		t.Sleep(t.Plan.DownAfter + scriptRest)
	}
	if t.Stats.Takeovers != before {
		t.Find("a takeover although no client has sent a request")
	}
	first.powerOn()
	host.writeBlocks(0, host.newData(1))
	second.powerOn()
}

// CheckTwoHistories lets each replica continue alone, because the witness is reverted in between. When they meet, each must keep
// its own data, and the metaserver must notice.
func (t *Pair) CheckTwoHistories() {
	host := newVolumeHost(t.Cluster, 0, scatterVolume)
	a, b := t.awaitBoth()
	backup := t.Newest().Metadata
	own := map[*Node][]byte{}
	writeAlone := func(n *Node) {
		for range 1 + t.Dice.IntN(missedMax) {
			own[n] = host.newData(1)
			host.writeBlocks(0, own[n])
		}
		t.Sleep(t.Within(scriptRest))
	}

	b.PowerOff()
	writeAlone(a)
	a.PowerOff()
	t.FailOver(backup)
	b.powerOn()
	writeAlone(b)
	a.powerOn()

	nodes := []*Node{a, b}
	for range meetings {
		t.await("report of the other history", func() bool {
			return a.serves() && b.serves() && (a.group(t.Set).Report().OtherHistory || b.group(t.Set).Report().OtherHistory)
		})
		t.Sleep(scriptRest)
		for _, n := range nodes {
			t.checkOwnHistory(n, host.chunk, own[n])
		}
		if !t.Newest().State().Diverged() {
			t.Find("the metaserver does not notice the two histories")
		}
		nodes[t.Dice.IntN(2)].Process.Crash()
	}
}

// checkOwnHistory checks that a replica is still the only voter, and has the given data in its first block.
func (t *Pair) checkOwnHistory(n *Node, ch layout.ChunkID, want []byte) {
	g := n.group(t.Set)
	if m := g.Members(); len(m.Conf.GetVoters()) != 1 || !m.Voter(g.Peer()) {
		t.Find("chunkserver %d has given up its history: %v", n.ID, m.Conf)
	}
	if c, err := g.ReadBlocks(t.Ctx, ch, 0, layout.BlockSize, 0); err != nil || !bytes.Equal(c.Data, want) {
		t.Find("chunkserver %d has lost the data of its history: %v", n.ID, err)
	}
}
