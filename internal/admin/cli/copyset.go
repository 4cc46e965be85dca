package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// copysetOut is a copyset in JSON.
type copysetOut struct {
	ID             uint64        `json:"id"`
	Pool           string        `json:"pool"`
	ConfVersion    uint64        `json:"conf_version"`
	Quorum         bool          `json:"quorum"`
	Leader         uint64        `json:"leader"`
	Term           uint64        `json:"term"`
	Commit         uint64        `json:"commit"`
	AllocatedBytes uint64        `json:"allocated_bytes"`
	Peers          []peerOut     `json:"peers"`
	Operation      *operationOut `json:"operation"`
	// Comparison is the last replica comparison known to the metaserver, or nil.
	Comparison *comparisonOut `json:"comparison"`
	// AllocatedUnknown means that no leader has reported AllocatedBytes.
	AllocatedUnknown bool `json:"allocated_unknown,omitempty"`
	// TwoCopies is set in a pool with two replicas.
	TwoCopies *twoCopiesOut `json:"two_copies,omitempty"`
}

// twoCopiesOut is metav1.TwoCopies in JSON.
type twoCopiesOut struct {
	Current            []uint64 `json:"current"`
	OneCopySinceUnixMs int64    `json:"one_copy_since_unix_ms"`
	Takeovers          uint64   `json:"takeovers"`
	Diverged           bool     `json:"diverged"`
}

// text says on one line which replicas are current. t may be nil.
func (t *twoCopiesOut) text() string {
	switch {
	case t == nil:
		return "-"
	case t.Diverged:
		return "TWO HISTORIES"
	case len(t.Current) == 0:
		return "not confirmed yet"
	case len(t.Current) > 1:
		return "both"
	case t.OneCopySinceUnixMs == 0:
		return fmt.Sprintf("chunkserver %d", t.Current[0])
	}
	return fmt.Sprintf("chunkserver %d, one copy since %s", t.Current[0], adminapi.OneCopyText(t.OneCopySinceUnixMs))
}

type comparisonOut struct {
	Index  uint64   `json:"index"`
	Peers  []uint64 `json:"peers"`
	Differ bool     `json:"differ"`
	Odd    []uint64 `json:"odd"`
}

// text describes a comparison on one line.
func (c *comparisonOut) text() string {
	s := fmt.Sprintf("%d peers hold the same", len(c.Peers))
	if c.Differ {
		s = fmt.Sprintf("peers %v DIFFER, odd: %v", c.Peers, c.Odd)
	}
	return fmt.Sprintf("%s at index %d", s, c.Index)
}

type peerOut struct {
	ID          uint64 `json:"id"`
	Chunkserver uint64 `json:"chunkserver"`
	Role        string `json:"role" from:"-"`
	Match       uint64 `json:"match"`
	Up          bool   `json:"up"`
}

type operationOut struct {
	Kind           string `json:"kind"`
	Step           string `json:"step"`
	OldPeer        uint64 `json:"old_peer"`
	NewPeer        uint64 `json:"new_peer"`
	NewChunkserver uint64 `json:"new_chunkserver"`
	StartedUnixMs  int64  `json:"started_unix_ms"`
	DoneBytes      uint64 `json:"done_bytes"`
	TotalBytes     uint64 `json:"total_bytes"`
	Error          string `json:"error"`
	Stalled        string `json:"stalled"`
}

var newCopysetOut = converter[*metav1.Copyset, copysetOut]()

func (p *peerOut) derive(from proto.Message) {
	msg := from.(*metav1.Peer)
	p.Role = "voter"
	if msg.GetRole() == metav1.PeerRole_PEER_ROLE_LEARNER {
		p.Role = "learner"
	}
}

func copysetCommand() *cobra.Command {
	return newGroup("copyset", "Inspect, verify and repair copysets (raft groups)", copysetList(), copysetShow(), copysetVerify(), copysetReplacePeer())
}

func copysetList() *cobra.Command {
	return newCommand("list", "List copysets", cobra.NoArgs, func(ctx context.Context, inv *invocation, _ []string) error {
		r, err := inv.Admin.ListCopysets(ctx, &metav1.ListCopysetsRequest{})
		if err != nil {
			return err
		}
		out := collect(r.GetCopysets(), newCopysetOut)
		return inv.Print(out, func(w io.Writer) { copysetTable(w, out) })
	})
}

func copysetTable(w io.Writer, list []copysetOut) {
	header := []any{"COPYSET", "POOL", "QUORUM", "LEADER", "PEERS (PEER@CHUNKSERVER)", "ALLOCATED", "OPERATION"}
	if slices.ContainsFunc(list, func(c copysetOut) bool { return c.TwoCopies != nil }) {
		header = append(header, "CURRENT")
	}
	writeRow(w, header...)
	for _, c := range list {
		var peers []string
		for _, p := range c.Peers {
			peers = append(peers, p.short())
		}
		op := "-"
		if c.Operation != nil {
			op = c.Operation.text()
		}
		leader := "-"
		if c.Leader != 0 {
			leader = fmt.Sprint(c.Leader)
		}
		allocated := adminapi.SizeText(c.AllocatedBytes, c.AllocatedUnknown)
		row := []any{c.ID, c.Pool, format.YesNo(c.Quorum), leader, strings.Join(peers, " "), allocated, op, c.TwoCopies.text()}
		writeRow(w, row[:len(header)]...)
	}
}

// short formats the peer as "12@3", followed by any unusual states.
func (p peerOut) short() string {
	s := fmt.Sprintf("%d@%d", p.ID, p.Chunkserver)
	if p.Role != "voter" {
		s += "(" + p.Role + ")"
	}
	if !p.Up {
		s += "(down)"
	}
	return s
}

// text describes an operation on one line.
func (o *operationOut) text() string {
	s := fmt.Sprintf("%s: peer %d by %d@%d: %s", o.Kind, o.OldPeer, o.NewPeer, o.NewChunkserver, o.Step)
	if o.OldPeer == 0 {
		s = fmt.Sprintf("%s: peer %d@%d: %s", o.Kind, o.NewPeer, o.NewChunkserver, o.Step)
	} else if o.NewPeer == 0 {
		s = fmt.Sprintf("%s: peer %d: %s", o.Kind, o.OldPeer, o.Step)
	}
	if o.TotalBytes > 0 {
		s += fmt.Sprintf(" (%s of %s)", format.Size(o.DoneBytes), format.Size(o.TotalBytes))
	}
	if o.Error != "" {
		s += ", abandoned: " + o.Error
	}
	if o.Stalled != "" {
		s += ", " + o.Stalled
	}
	return s
}

// printCopyset prints one copyset.
func (inv *invocation) printCopyset(c *metav1.Copyset) error {
	o := newCopysetOut(c)
	return inv.Print(o, func(w io.Writer) {
		writeField(w, "Copyset", o.ID)
		writeField(w, "Pool", o.Pool)
		writeField(w, "Quorum", format.YesNo(o.Quorum))
		writeField(w, "Leader", fmt.Sprintf("chunkserver %d, term %d", o.Leader, o.Term))
		writeField(w, "Commit", o.Commit)
		writeField(w, "Configuration", o.ConfVersion)
		writeField(w, "Allocated", adminapi.SizeText(o.AllocatedBytes, o.AllocatedUnknown))
		for _, p := range o.Peers {
			writeField(w, fmt.Sprintf("Peer %d", p.ID), fmt.Sprintf("chunkserver %d, %s, up: %s, has %d", p.Chunkserver, p.Role, format.YesNo(p.Up), p.Match))
		}
		if t := o.TwoCopies; t != nil {
			writeField(w, "Current", t.text())
			writeField(w, "Takeovers", t.Takeovers)
		}
		if o.Comparison != nil {
			writeField(w, "Compared", o.Comparison.text())
		}
		if o.Operation != nil {
			writeField(w, "Operation", o.Operation.text()+", started "+format.Age(o.Operation.StartedUnixMs))
		}
	})
}

func copysetShow() *cobra.Command {
	var wait bool
	c := newCommand("show COPYSET", "Show a copyset", cobra.ExactArgs(1), func(ctx context.Context, inv *invocation, args []string) error {
		id, err := parseID("copyset", args[0])
		if err != nil {
			return err
		}
		r, err := callWithTimeout(ctx, inv, inv.Admin.ShowCopyset, &metav1.ShowCopysetRequest{Id: id})
		if err != nil {
			return err
		}
		if wait {
			if r, err = inv.awaitOperation(ctx, r); err != nil {
				return err
			}
		}
		return inv.printCopyset(r)
	})
	c.Flags().BoolVar(&wait, "wait", false, "first wait for the rebuild or move in progress, if any (by default, give up after 6h without progress)")
	waitWhileProgressing(c, &wait, waitDefault)
	return c
}

func copysetReplacePeer() *cobra.Command {
	q := &metav1.ReplacePeerRequest{}
	var wait bool
	c := newCommand("replace-peer COPYSET --peer N", "Rebuild or move one replica of a copyset", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			var err error
			if q.Copyset, err = parseID("copyset", args[0]); err != nil {
				return err
			}
			// The call itself has the usual timeout; only the wait for the rebuild is longer.
			ask, cancel := context.WithTimeout(ctx, callTimeout)
			defer cancel()
			r, err := inv.Admin.ReplacePeer(ask, q)
			if err != nil {
				return err
			}
			if wait {
				if r.GetOperation().GetNewPeer() == 0 {
					return errors.New("the replacement ended before its progress could be observed: see ashlar copyset show")
				}
				if r, err = inv.awaitOperation(ctx, r); err != nil {
					return err
				}
			}
			return inv.printCopyset(r)
		})
	c.Long = c.Short + `.

The replica is rebuilt as a new peer, and the old peer is removed. Use this
command to replace a damaged replica, or to move a replica to another
chunkserver.`
	c.Example = "  ashlar copyset replace-peer 7 --peer 21"
	c.Flags().Uint64Var(&q.Peer, "peer", 0, "`ID` of the peer to replace")
	c.Flags().Uint64Var(&q.Chunkserver, "to", 0, "`ID` of the chunkserver for the new peer (default: chosen by the metaserver)")
	c.Flags().BoolVar(&wait, "wait", false, "wait for completion and show progress (by default, give up after 6h without progress)")
	requireFlag(c, "peer")
	waitWhileProgressing(c, &wait, waitDefault)
	return c
}

// operationPosition returns the progress.Position of a copyset's operation. It stays the same while that is stalled, even if
// the copy keeps starting over.
func operationPosition(c *metav1.Copyset) string {
	op := c.GetOperation()
	if op.GetStalled() != "" {
		return "stalled"
	}
	var match uint64
	for _, p := range c.GetPeers() {
		if p.GetId() == op.GetNewPeer() {
			match = p.GetMatch()
		}
	}
	return fmt.Sprint(op.GetStep(), op.GetDoneBytes(), match)
}

// awaitOperation waits until the current operation of a copyset has ended, and prints its progress on stderr. It fails
// if the operation was to add a peer, and has not.
func (inv *invocation) awaitOperation(ctx context.Context, c *metav1.Copyset) (*metav1.Copyset, error) {
	id := c.GetId()
	peer := c.GetOperation().GetNewPeer()
	last := ""
	describe := func() progress {
		op := c.GetOperation()
		if op == nil || op.GetNewPeer() != peer {
			return progress{Done: true}
		}
		last = newCopysetOut(c).Operation.text()
		return progress{Text: last, Stage: op.GetStep(), Position: operationPosition(c)}
	}
	w := work{Name: fmt.Sprintf("the change of copyset %d", id), Resume: fmt.Sprintf("ashlar copyset show %d --wait", id), Start: describe()}
	err := inv.follow(ctx, w, func(ctx context.Context) (_ progress, err error) {
		c, err = inv.Admin.ShowCopyset(ctx, &metav1.ShowCopysetRequest{Id: id})
		return describe(), err
	})
	if err != nil {
		return nil, err
	}
	if peer != 0 && !slices.ContainsFunc(c.GetPeers(), func(p *metav1.Peer) bool { return p.GetId() == peer }) {
		return nil, fmt.Errorf("the replacement was abandoned (%s): see ashlar cluster status", last)
	}
	return c, nil
}
