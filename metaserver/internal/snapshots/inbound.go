package snapshots

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// InboundKind is the kind of an Inbound.
type InboundKind string

// The kinds of Inbound.
const (
	InboundRestore InboundKind = "restore"
	InboundStandby InboundKind = "standby"
)

// StandbyCall is the prefix of the call id of the snapshots that a standby takes for itself.
// This is hidden state: see metaserver/DESIGN.md.
const StandbyCall = "standby "

// Inbound is the state of a volume that receives backups, and that only package restores may change. Kind is empty for
// all other volumes.
type Inbound struct {
	Kind InboundKind `json:"kind,omitempty"`
	// Owner is the id of the restore job or of the standby. It is 0 for a standby volume that was found after a
	// metadata restore, and belongs to no standby.
	Owner uint64 `json:"owner,omitempty"`
	// FlagNumber is the number of the volume's last InboundFlag, or a higher number.
	FlagNumber uint64 `json:"mark,omitempty"`
}

// Owns reports whether a snapshot belongs to the volume's standby, which deletes it when it is no longer needed. Nobody
// else takes snapshots of a standby volume, so that includes those that restored metadata lacked.
func (in Inbound) Owns(r *Record) bool {
	return in.Kind == InboundStandby && (strings.HasPrefix(r.Request, StandbyCall) || r.Recovered && r.Cut > in.FlagNumber)
}

// Refusal returns the error for a call that would use or change the volume.
func (in Inbound) Refusal(name string) error {
	switch {
	case in.Kind == InboundRestore:
		return apierr.New(apierr.Precondition, "volume %q is being restored from a backup: wait for the restore (ashlar cluster tasks)", name)
	case in.Owner == 0:
		return apierr.New(apierr.Precondition, "volume %q became a standby volume after the metadata backup was taken, and may be incomplete: "+
			"add its repository if that is missing (ashlar repository add --help), and let it follow again with the other volumes of its group "+
			"(ashlar standby create --volumes %[1]s)", name)
	}
	return apierr.New(apierr.Precondition, "volume %q is a standby volume: use a copy of it (ashlar standby test %[1]s), "+
		"or promote its standby (see ashlar standby list)", name)
}

// DisguiseAsImport makes an inbound volume look like an import that has failed, unless it is being rolled back. Code that
// does not know Inbound then neither writes to the volume nor makes it usable. This is hidden state: see
// metaserver/DESIGN.md.
func (s *CloneState) DisguiseAsImport() {
	if s.Inbound.Kind != "" && s.Work.Kind != WorkRollback {
		s.Work = Work{Kind: WorkImport, StartedUnixMs: s.Work.StartedUnixMs, Bytes: s.Work.Bytes}
		s.Failure = "it receives its data from a backup"
	}
}

// EndInbound turns an inbound volume into an ordinary one.
func (s *CloneState) EndInbound() {
	s.Inbound = (Inbound{})
	s.Failure = ""
	if s.Work.Kind == WorkImport {
		s.Work = Work{}
	}
}

// flagInitiator is the initiator id whose epoch stores the InboundFlag of a volume. It is never assigned to a host.
// This is hidden state: see metaserver/DESIGN.md.
const flagInitiator = importer - 1

// InboundFlag records in the copysets of a volume whether it is inbound, because restored metadata may be wrong about that.
// The flag with the highest number counts. A volume that has been inbound since its creation has the zero flag.
//
// A promotion stores one number for all volumes of its group, and only then makes it complete. An incomplete flag therefore
// counts as complete if another volume has the complete one.
type InboundFlag struct {
	// Number is from Snapshots.Number.
	Number uint64
	// Complete means that the volume and all others of its group have their final content.
	Complete bool
}

// Fences raises the epochs of initiators in copysets.
type Fences interface {
	// RaiseEpoch raises an epoch to at least g.Epoch, and returns the copyset's epoch.
	RaiseEpoch(ctx context.Context, c layout.CopysetID, v layout.VolumeID, g Grant) (layout.Epoch, error)
}

// ExchangeInboundFlag stores a flag in all given copysets, and returns the highest one that any of them has. The zero flag
// only reads.
func ExchangeInboundFlag(ctx context.Context, f Fences, copysets []layout.CopysetID, v layout.VolumeID, access layout.AccessGeneration, flag InboundFlag) (InboundFlag, error) {
	g := Grant{Initiator: flagInitiator, Epoch: layout.Epoch(flag.Number<<1 | 1), Access: access}
	if flag.Complete {
		g.Epoch++
	}
	epochs := make(chan layout.Epoch, len(copysets))
	err := askCopysets(ctx, copysets, stepMax, func(ctx context.Context, c layout.CopysetID) error {
		has, err := f.RaiseEpoch(ctx, c, v, g)
		epochs <- has
		return err
	})
	close(epochs)
	for has := range epochs {
		g.Epoch = max(g.Epoch, has)
	}
	return InboundFlag{Number: uint64(g.Epoch-1) >> 1, Complete: g.Epoch%2 == 0}, err
}

// Trim zeroes an inbound volume from size to its end, unless it has been fenced since access. The caller holds neither
// the turn nor the lock.
func (c *Clones) Trim(ctx context.Context, id layout.VolumeID, access layout.AccessGeneration, size int64) error {
	v := c.get(id)
	if v == nil || v.Inbound.Kind == "" || max(v.Map.Size, v.DataEnd) <= size {
		return nil
	}
	v.Access = access
	return c.trim(ctx, v, &Origin{Size: size, DataEnd: max(v.Map.Size, v.DataEnd)})
}

// DropOwned adds the deletion of a standby's snapshot to x. It does nothing while the snapshot is being cloned or exported.
func (s *Snapshots) DropOwned(x *metastore.Tx, r *Record) {
	if (r.State == Ready || r.State == Incomplete) && !s.o.Volumes.Awaited(r.Base()) && s.Holds.holder(r, false) == nil {
		s.put(x, r.in(Deleting))
	}
}

// Own adds to x that a snapshot belongs to the standby of its volume.
func (s *Snapshots) Own(x *metastore.Tx, r *Record) {
	next := *r
	next.Request = StandbyCall
	next.ForBackup = true
	s.put(x, &next)
}

// Disown adds to x that a standby's snapshot becomes an ordinary one, with the id of another call. It gets the new name if that
// is free, and the name that it then has is returned.
func (s *Snapshots) Disown(x *metastore.Tx, r *Record, name, call string) string {
	next := *r
	next.Request = call
	next.ForBackup = false
	if s.find(r.Volume, name) == nil {
		next.Name = name
	}
	s.put(x, &next)
	return next.Name
}

// AddClone adds a clone of a snapshot to x, without the checks for calls. The caller holds the turn.
func (c *Clones) AddClone(x *metastore.Tx, r *Record, name, call string) (layout.VolumeID, error) {
	v := c.o.Volumes.Get(r.Volume)
	o := OriginOf(v.Name, r)
	o.Number = c.o.Snapshots.Number(x)
	return c.o.Volumes.Add(x, name, nil, new(false), o.Placed(v.Map), CloneState{
		Request: call, Work: Work{Kind: WorkClone, StartedUnixMs: c.o.Now().UnixMilli(), To: o},
	})
}

// AwaitClone waits until hosts can use a clone that AddClone has added.
func (c *Clones) AwaitClone(ctx context.Context, id layout.VolumeID, call string) error {
	return c.await(ctx, id, call)
}

// AwaitRollback waits briefly until a volume is not being rolled back.
func (c *Clones) AwaitRollback(ctx context.Context, id layout.VolumeID) error {
	ctx, cancel := context.WithTimeout(ctx, stepMax)
	defer cancel()
	for {
		c.mu.Lock()
		news := c.mu.news
		c.mu.Unlock()
		v := c.get(id)
		if v == nil || v.Work.Kind != WorkRollback {
			return nil
		}
		select {
		case <-news:
		case <-ctx.Done():
			return fmt.Errorf("the rollback of volume %q has not finished: %s", v.Name, cmp.Or(c.Errors()[id], "a copyset is not responding"))
		}
	}
}
