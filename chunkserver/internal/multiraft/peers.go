package multiraft

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"syscall"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/peerlist"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftnode"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// A founding peer's log starts after an entry that no peer has, so a joining peer always gets a raft snapshot first.
const (
	foundingIndex = 1
	foundingTerm  = 1
	// foundingVersion is the Members.Version of a founding membership.
	foundingVersion = 1
)

// recover restores the groups in the peer list, and cleans up creations and removals that a crash interrupted.
func (h *Host) recover() error {
	all := h.peers.All()
	for _, id := range slices.Sorted(maps.Keys(all)) {
		var err error
		r := all[id]
		switch r.State {
		case peerlist.Live:
			g := h.newGroup(id, r.Peer)
			g.node.Restarted(h.cfg.DirUnconfirmed)
			h.setGroup(id, g)
			if err := g.recover(); err != nil {
				g.broken(fmt.Errorf("multiraft: copyset %d cannot be recovered: %w", id, err))
			}
			g.node.Attach()
		case peerlist.Distrusted:
			g := h.newGroup(id, r.Peer)
			h.setGroup(id, g)
			g.broken(ErrDistrusted)
			g.node.Attach()
		case peerlist.Creating, peerlist.Removing:
			// A peer that was being created has promised nothing, so its id may be used again.
			if err = h.cfg.Log.Append([]raftlog.Update{{Copyset: id, Remove: true}}); err != nil {
				break
			}
			if err = h.cfg.Store.Remove(id); err != nil && !errors.Is(err, blockstore.ErrNotFound) {
				break
			}
			state := peerlist.Removed
			if r.State == peerlist.Creating {
				r.Peer = r.Removed
			}
			err = h.peers.Set(id, peerlist.Record{Peer: r.Peer, State: state})
		}
		switch {
		case err != nil && isShortage(err): // the metaserver repeats the order
			h.event(fmt.Sprintf("cannot clean up a partly created or removed peer of copyset %d", id), nil, err)
		case err != nil:
			return fmt.Errorf("multiraft: copyset %d: %w", id, err)
		}
	}
	return nil
}

// isShortage reports whether err may be transient: a full disk, or no free file descriptor.
func isShortage(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || vfs.IsShortage(err) || errors.Is(err, blockstore.ErrNoSpace) || errors.As(err, new(*raftlog.NoSpaceError))
}

func (h *Host) newGroup(id layout.CopysetID, peer layout.PeerID) *Group {
	g := &Group{id: id, peer: peer, host: h}
	g.images = h.images.Outgoing(snapSource{g}, func(what string, err error) { g.node.Event(what, err) })
	g.node = h.nodes.New(id, peer, replica{g}, g.images)
	g.content = raftnode.Owner(h.appliers, id).NewContent(id, peer, g.node)
	return g
}

// broken stops the group, which only reports the reason from then on.
func (g *Group) broken(err error) {
	g.content.Break()
	g.node.Break(err)
}

// recover builds the group's raft node from the log and the store. If a crash interrupted the installation of a raft
// snapshot, the store may be ahead of the log, which is then reset to start after it.
func (g *Group) recover() (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("raft: %v", r)
		}
	}()
	if err := g.content.Use(g.host.cfg.Store.Copyset(g.id)); err != nil {
		return err
	}
	lg, ok := g.host.cfg.Log.Group(g.id)
	if !ok {
		return errors.New("its log is lost")
	}
	g.log = lg
	index, term := g.content.Store().Applied()
	hard, reset, err := raftnode.Resume(lg, index, term)
	if err != nil {
		return err
	}
	if reset {
		u := raftlog.Update{Copyset: g.id, HardState: hard, Reset: &raftlog.ResetPoint{Index: index, Term: term}}
		if err := g.host.cfg.Log.Append([]raftlog.Update{u}); err != nil {
			return err
		}
	}
	if err := g.start(hard); err != nil {
		return err
	}
	g.resumeRetention(index)
	return nil
}

// start creates the raft node.
func (g *Group) start(hard *raftpb.HardState) error {
	index, term := g.content.Follow(g.log)
	if err := g.node.Start(g.log, hard, g.Members(), index, term); err != nil {
		return err
	}
	g.node.ResumeChanges(g.content.View().Salvaged())
	return nil
}

// Found durably creates a founding peer. members lists all founding peers, and must be the same on each of them. Found
// does nothing if the peer already exists. It returns ErrExists, ErrRemoved, or a disk error.
func (h *Host) Found(ctx context.Context, id layout.CopysetID, peer layout.PeerID, members map[layout.PeerID]layout.ChunkserverID) error {
	if members[peer] != h.cfg.Self || len(members) > copyset.PeersMax {
		return fmt.Errorf("multiraft: peer %d of copyset %d is not one of the founding peers here", peer, id)
	}
	m := &copyset.Members{Version: foundingVersion, Conf: &raftpb.ConfState{AutoLeave: new(false)}, Chunkservers: maps.Clone(members)}
	for _, p := range slices.Sorted(maps.Keys(members)) {
		m.Conf.Voters = append(m.Conf.Voters, uint64(p))
	}
	return h.create(ctx, id, peer, copyset.New(m, foundingIndex, foundingTerm))
}

// Join durably creates an empty peer, which the copyset's leader will fill. It does nothing if the peer already exists.
func (h *Host) Join(ctx context.Context, id layout.CopysetID, peer layout.PeerID) error {
	return h.create(ctx, id, peer, nil)
}

// create creates a peer. founding is the state of a founding peer, and nil for one that joins.
func (h *Host) create(ctx context.Context, id layout.CopysetID, peer layout.PeerID, founding *copyset.State) error {
	h.orders.Lock()
	defer h.orders.Unlock()
	have := h.peers.Peer(id)
	switch {
	case id == 0 || peer == 0:
		return errors.New("multiraft: copyset or peer 0")
	case have.State == peerlist.Live && have.Peer == peer:
		return nil
	case have.State == peerlist.Live || have.State == peerlist.Removing || have.State == peerlist.Distrusted:
		return ErrExists
	case peer <= have.Removed:
		return ErrRemoved
	case h.Err() != nil:
		return h.Err()
	case have.State != peerlist.Creating && slices.Contains(h.cfg.Store.Copysets(), id):
		// The next attempt would take it for the remains of this one, and erase it.
		return fmt.Errorf("multiraft: the disk has a replica of copyset %d that the file %s does not list: restore that file, or "+
			"give the chunkserver an empty directory if the other replicas are healthy", id, peerlist.Name)
	case have.State == peerlist.Creating: // an earlier attempt failed halfway
		if err := h.erase(ctx, id); err != nil {
			return err
		}
	}
	if err := h.peers.Set(id, peerlist.Record{Peer: peer, State: peerlist.Creating}); err != nil {
		return err
	}
	g := h.newGroup(id, peer)
	if err := g.format(ctx, founding); err != nil {
		return err
	}
	if err := h.peers.Set(id, peerlist.Record{Peer: peer, State: peerlist.Live}); err != nil {
		return err
	}
	h.setGroup(id, g)
	g.node.Attach()
	h.event("peer created", g, nil)
	return nil
}

// format creates the group's content and log.
func (g *Group) format(ctx context.Context, founding *copyset.State) error {
	cs, err := g.host.cfg.Store.Create(g.id)
	if err != nil {
		return err
	}
	u := raftlog.Update{Copyset: g.id, MustSync: true}
	hard := &raftpb.HardState{Term: new(uint64(0)), Vote: new(uint64(0)), Commit: new(uint64(0))}
	if founding != nil {
		index, term := founding.Applied()
		cs.SetApplied(index, term)
		f := cs.Freeze(founding.Marshal())
		if err := g.host.cfg.Store.Commit([]*blockstore.Frozen{f}); err != nil {
			return err
		}
		hard = &raftpb.HardState{Term: &term, Vote: new(uint64(0)), Commit: &index}
		u.HardState = hard
		u.Reset = &raftlog.ResetPoint{Index: index, Term: term}
		voters := founding.Members().Conf.GetVoters()
		if voters[uint64(g.id)%uint64(len(voters))] == uint64(g.peer) {
			g.node.Campaign()
		}
	}
	if err := g.host.writer.Do(ctx, u); err != nil {
		return err
	}
	if err := g.content.Use(cs, nil); err != nil {
		return err
	}
	lg, ok := g.host.cfg.Log.Group(g.id)
	if !ok {
		return errors.New("multiraft: log has no such group")
	}
	g.log = lg
	return g.start(hard)
}

// Distrust durably stops a peer whose content differs from the others'. The peer no longer takes part in anything, and
// reports this until it is removed. Distrust is idempotent.
func (h *Host) Distrust(id layout.CopysetID, peer layout.PeerID) error {
	h.orders.Lock()
	defer h.orders.Unlock()
	have := h.peers.Peer(id)
	g := h.Group(id)
	switch {
	case g == nil || have.Peer != peer:
		return ErrNoGroup
	case have.State == peerlist.Distrusted:
		return nil
	}
	if err := h.peers.Set(id, peerlist.Record{Peer: peer, State: peerlist.Distrusted}); err != nil {
		return err
	}
	g.node.Fail(ErrDistrusted)
	return nil
}

// Remove durably removes the peer with its data and log. It does nothing if the peer does not exist. The id is never
// reused.
func (h *Host) Remove(ctx context.Context, id layout.CopysetID, peer layout.PeerID) error {
	err := h.remove(ctx, id, peer)
	h.releaseSpare(err)   // for the next attempt
	h.checkpoints.Hurry() // polls free the blocks
	return err
}

func (h *Host) remove(ctx context.Context, id layout.CopysetID, peer layout.PeerID) error {
	h.orders.Lock()
	defer h.orders.Unlock()
	have := h.peers.Peer(id)
	g := h.Group(id)
	if have.Peer != peer || have.State == peerlist.Removed || have.State == 0 {
		return nil
	}
	if err := h.peers.Set(id, peerlist.Record{Peer: peer, State: peerlist.Removing}); err != nil {
		return err
	}
	if g != nil {
		if err := g.node.Detach(ctx, ErrRemoved); err != nil {
			return err
		}
		if err := g.content.Stop(ctx); err != nil {
			return err
		}
		g.stopTruncation()
		h.setGroup(id, nil) // only after all have released it: an order that timed out resumes here
	}
	if err := h.erase(ctx, id); err != nil {
		return err
	}
	if g != nil {
		h.event("peer removed", g, nil)
	}
	return h.peers.Set(id, peerlist.Record{Peer: peer, State: peerlist.Removed})
}

// erase removes log and data.
func (h *Host) erase(ctx context.Context, id layout.CopysetID) error {
	if err := h.writer.Do(ctx, raftlog.Update{Copyset: id, Remove: true}); err != nil {
		return err
	}
	if err := h.cfg.Store.Remove(id); err != nil && !errors.Is(err, blockstore.ErrNotFound) {
		return err
	}
	return nil
}
