package cli

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/awaited"
)

const (
	// digestPoll is the polling interval for a digest that is being computed.
	digestPoll = 100 * time.Millisecond
	// chunksShown limits the chunks in a table. JSON output includes all of them.
	chunksShown = 20
)

// errReplicasDiffer is returned if the replicas differ. The command's output says where.
var errReplicasDiffer = errors.New("the replicas differ: see ashlar cluster status for how they are repaired")

// verifyOut is a comparison in JSON.
type verifyOut struct {
	Copyset uint64 `json:"copyset"`
	// Index is the raft log index at which the replicas were compared.
	Index    uint64       `json:"index"`
	Equal    bool         `json:"equal"`
	Replicas []replicaOut `json:"replicas"`
	// NotCompared has a reason for each chunkserver whose replica was not compared.
	NotCompared []string `json:"not_compared"`
	// StateDiffers is set if the replicas disagree on the initiators' state or the membership.
	StateDiffers bool           `json:"state_differs"`
	Chunks       []chunkDiffOut `json:"chunks"`
}

type replicaOut struct {
	Chunkserver uint64 `json:"chunkserver"`
	Peer        uint64 `json:"peer"`
	Digest      string `json:"digest"`
	Blocks      uint64 `json:"blocks"`
	Chunks      int    `json:"chunks"`
	TookUs      uint64 `json:"took_us"`
}

// chunkDiffOut is a chunk that differs between replicas, with its state on each chunkserver.
type chunkDiffOut struct {
	Volume  uint64          `json:"volume"`
	Chunk   uint32          `json:"chunk"`
	Replica []chunkStateOut `json:"replicas"`
}

type chunkStateOut struct {
	Chunkserver uint64 `json:"chunkserver"`
	Blocks      uint32 `json:"blocks"`
	Digest      string `json:"digest"`
}

// compareDigests compares digests, which are keyed by chunkserver ID. It uses the highest index for which at least two
// chunkservers have a digest.
func compareDigests(copyset uint64, all map[uint64]*chunkv1.DigestReply) *verifyOut {
	type place struct {
		index  uint64
		format uint32
	}
	o := &verifyOut{Copyset: copyset, Equal: true, Replicas: []replicaOut{}, NotCompared: []string{}, Chunks: []chunkDiffOut{}}
	count := map[place]int{}
	var at place
	for _, d := range all {
		p := place{d.GetIndex(), d.GetFormat()}
		count[p]++
		if count[p] > 1 && p.index >= at.index {
			at = p
		}
	}
	o.Index = at.index
	same := map[uint64]*chunkv1.DigestReply{}
	var first *chunkv1.DigestReply
	for _, id := range slices.Sorted(maps.Keys(all)) {
		d := all[id]
		if (place{d.GetIndex(), d.GetFormat()}) != at || at.index == 0 {
			o.NotCompared = append(o.NotCompared, fmt.Sprintf("chunkserver %d: its digest is for index %d, format %d", id, d.GetIndex(), d.GetFormat()))
			continue
		}
		if first == nil {
			first = d
		}
		o.Equal = o.Equal && slices.Equal(d.GetSum(), first.GetSum())
		o.StateDiffers = o.StateDiffers || !slices.Equal(d.GetState(), first.GetState())
		o.Replicas = append(o.Replicas, replicaOut{
			id, d.GetPeer(), hex.EncodeToString(d.GetSum()), d.GetBlocks(), len(d.GetChunks()), d.GetTookUs(),
		})
		same[id] = d
	}
	if !o.Equal {
		o.Chunks = differingChunks(same)
	}
	return o
}

// differingChunks returns the chunks that are not equal on all chunkservers.
func differingChunks(all map[uint64]*chunkv1.DigestReply) []chunkDiffOut {
	type chunk struct {
		volume uint64
		index  uint32
	}
	held := map[chunk]map[uint64]*chunkv1.ChunkDigest{}
	for id, d := range all {
		for _, c := range d.GetChunks() {
			k := chunk{c.GetVolume(), c.GetChunk()}
			if held[k] == nil {
				held[k] = map[uint64]*chunkv1.ChunkDigest{}
			}
			held[k][id] = c
		}
	}
	out := []chunkDiffOut{}
	for k, by := range held {
		d := chunkDiffOut{Volume: k.volume, Chunk: k.index}
		sums := map[chunkStateOut]struct{}{}
		for _, id := range slices.Sorted(maps.Keys(all)) {
			h := chunkStateOut{Blocks: by[id].GetBlocks(), Digest: fmt.Sprintf("%016x", by[id].GetSum())}
			sums[h] = struct{}{}
			h.Chunkserver = id
			d.Replica = append(d.Replica, h)
		}
		if len(sums) > 1 {
			out = append(out, d)
		}
	}
	slices.SortFunc(out, func(a, b chunkDiffOut) int {
		return cmp.Or(cmp.Compare(a.Volume, b.Volume), cmp.Compare(a.Chunk, b.Chunk))
	})
	return out
}

func (o *verifyOut) table(w io.Writer) {
	writeField(w, "Copyset", o.Copyset)
	writeField(w, "Compared at", fmt.Sprintf("index %d", o.Index))
	result := "the replicas hold the same"
	switch {
	case len(o.Replicas) < 2:
		result = "nothing could be compared"
	case !o.Equal:
		result = "THE REPLICAS DIFFER"
	}
	writeField(w, "Result", result)
	for _, r := range o.Replicas {
		writeField(w, fmt.Sprintf("Peer %d", r.Peer), fmt.Sprintf("chunkserver %d, %s in %d chunks, digest %s, computed in %v",
			r.Chunkserver, format.Size(r.Blocks*blockBytes), r.Chunks, r.Digest, time.Duration(r.TookUs)*time.Microsecond))
	}
	for _, n := range o.NotCompared {
		writeField(w, "Not compared", n)
	}
	if o.StateDiffers {
		writeField(w, "State", "the initiators' fences or the membership differ")
	}
	if len(o.Chunks) == 0 {
		return
	}
	writeRow(w)
	writeRow(w, "DIFFERING", "VOLUME", "CHUNK", "BLOCKS:DIGEST@CHUNKSERVER")
	for _, c := range o.Chunks[:min(len(o.Chunks), chunksShown)] {
		var all []string
		for _, h := range c.Replica {
			all = append(all, fmt.Sprintf("%d:%s@%d", h.Blocks, h.Digest, h.Chunkserver))
		}
		writeRow(w, "", c.Volume, c.Chunk, strings.Join(all, " "))
	}
	if n := len(o.Chunks) - chunksShown; n > 0 {
		writeRow(w, "", fmt.Sprintf("and %d more", n))
	}
}

func copysetVerify() *cobra.Command {
	var last bool
	c := newCommand("verify COPYSET", "Check that the replicas of a copyset are identical", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			id, err := parseID("copyset", args[0])
			if err != nil {
				return err
			}
			o, err := inv.verify(ctx, id, last)
			if err != nil {
				return err
			}
			if err := inv.Print(o, o.table); err != nil {
				return err
			}
			switch {
			case !o.Equal:
				return errReplicasDiffer
			case len(o.Replicas) < 2:
				return errors.New("fewer than two replicas could be compared: start the chunkservers that are down")
			}
			return nil
		})
	c.Long = c.Short + `.

The replicas are compared by their digests at the same raft log index. The
command fails if they differ, or if fewer than two could be compared.`
	c.Flags().BoolVar(&last, "last", false, "only show the last comparison, including replicas that have since been replaced")
	return c
}

// replicaAddresses returns a copyset, the addresses of its chunkservers that are up, and a message for each one that is
// down. If former is set, it returns the addresses of all chunkservers that are up, members or not.
func (inv *invocation) replicaAddresses(ctx context.Context, id uint64, former bool) (c *metav1.Copyset, address map[uint64]string, missing []string, err error) {
	if c, err = inv.Admin.ShowCopyset(ctx, &metav1.ShowCopysetRequest{Id: id}); err != nil {
		return nil, nil, nil, err
	}
	r, err := inv.Admin.ListChunkservers(ctx, &metav1.ListChunkserversRequest{})
	if err != nil {
		return nil, nil, nil, err
	}
	address = map[uint64]string{}
	for _, cs := range r.GetChunkservers() {
		member := slices.ContainsFunc(c.GetPeers(), func(p *metav1.Peer) bool { return p.GetChunkserver() == cs.GetId() })
		switch down := cs.GetState() == metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN; {
		case !down && (member || former):
			address[cs.GetId()] = cs.GetAddress()
		case down && member:
			missing = append(missing, fmt.Sprintf("chunkserver %d: it is down", cs.GetId()))
		}
	}
	return c, address, missing, nil
}

// verify compares the replicas of a copyset or, if last is set, returns the last comparison.
func (inv *invocation) verify(ctx context.Context, id uint64, last bool) (*verifyOut, error) {
	var index uint64
	var err error
	if !last {
		if index, err = inv.startDigest(ctx, id); err != nil {
			return nil, err
		}
	}
	_, address, missing, err := inv.replicaAddresses(ctx, id, last)
	if err != nil {
		return nil, err
	}
	all := map[uint64]*chunkv1.DigestReply{}
	for _, cs := range slices.Sorted(maps.Keys(address)) {
		d, err := inv.awaitDigest(ctx, cs, address[cs], id, index)
		switch {
		case err == nil:
			all[cs] = d
		case !last || status.Code(err) != codes.NotFound:
			missing = append(missing, err.Error())
		}
	}
	o := compareDigests(id, all)
	o.NotCompared = append(missing, o.NotCompared...)
	return o, nil
}

// startDigest asks a copyset's leader to start a comparison, and returns the index at which the replicas are compared.
// During a leader change it waits briefly for the new leader.
func (inv *invocation) startDigest(ctx context.Context, id uint64) (uint64, error) {
	patience, cancel := context.WithTimeout(ctx, scrubRequestTimeout)
	defer cancel()
	defer awaited.On(ctx, awaited.Named(fmt.Sprintf("a leader of copyset %d", id)))()
	for {
		c, address, _, err := inv.replicaAddresses(ctx, id, false) // on every attempt: a newly active metaserver sees no chunkserver as up yet
		if err != nil {
			return 0, err
		}
		err = fmt.Errorf("copyset %d has no leader to start the comparison: see ashlar cluster status", id)
		if lead := c.GetLeader(); address[lead] != "" {
			var d *chunkv1.DigestReply
			if d, err = inv.requestDigest(ctx, lead, address[lead], id, true); err == nil {
				return d.GetAsked(), nil
			}
			switch status.Code(err) {
			case codes.FailedPrecondition, codes.Unavailable, codes.Aborted: // a leader change is in progress
			default:
				return 0, err
			}
		}
		if wait.Sleep(patience, retryPause) != nil {
			return 0, err
		}
	}
}

// awaitDigest polls a chunkserver until it has a digest for index or a later one. Index 0 returns its last digest.
func (inv *invocation) awaitDigest(ctx context.Context, cs uint64, address string, copyset, index uint64) (*chunkv1.DigestReply, error) {
	ctx, cancel := context.WithTimeout(ctx, scrubRequestTimeout)
	defer cancel()
	defer awaited.On(ctx, awaited.Named(fmt.Sprintf("chunkserver %d to compute the digest of copyset %d", cs, copyset)))()
	for {
		d, err := inv.requestDigest(ctx, cs, address, copyset, false)
		if err == nil && d.GetIndex() >= max(index, 1) {
			return d, nil
		}
		if err != nil && (index == 0 || status.Code(err) != codes.NotFound) {
			return nil, err
		}
		if wait.Sleep(ctx, digestPoll) != nil {
			return nil, fmt.Errorf("chunkserver %d: no digest for index %d within %v", cs, index, scrubRequestTimeout)
		}
	}
}

// requestDigest sends a request for a digest to a chunkserver.
func (inv *invocation) requestDigest(ctx context.Context, cs uint64, address string, copyset uint64, start bool) (*chunkv1.DigestReply, error) {
	defer awaited.On(ctx, awaited.Named(fmt.Sprintf("chunkserver %d at %s to respond", cs, address)))()
	r, err := inv.Client.Scrub().Digest(ctx, &chunkv1.DigestRequest{Chunkserver: cs, Copyset: copyset, Start: start})
	if err != nil {
		return nil, chunkserverError(cs, address, err)
	}
	return r, nil
}
