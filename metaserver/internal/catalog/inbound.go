package catalog

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"slices"

	"github.com/ashlar-storage/ashlar/internal/control/diskid"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Inbound changes the volumes that receive backups (snapshots.Inbound), for package restores. The caller of a method with
// a Tx holds the turn, and that of a method with a context holds neither the turn nor the lock. The others need either.
type Inbound struct {
	cat *Catalog
	// Deleting is called with the turn held when a call deletes an inbound volume, and may refuse that. It must be set
	// before the catalog is shared.
	Deleting func(x *metastore.Tx, v *VolumeRecord) error
}

// InboundSpec describes a new inbound volume.
type InboundSpec struct {
	VolumeSpec
	// NAA is the identity of the volume. The zero value selects a new one.
	NAA [16]byte
	// Identity is as in VolumeRecord.
	Identity *diskid.Identity
	// DataBytes is the data in its backup.
	DataBytes uint64
}

// Promotion describes the last promotion of a volume, so that a retry of its call gets the same response.
type Promotion struct {
	Request     string `json:"request,omitempty"`
	Backup      string `json:"backup,omitempty"`
	TakenUnixMs int64  `json:"taken_unix_ms,omitempty"`
}

// All returns the volumes that are not permanently deleted, in no particular order.
func (in *Inbound) All() []*VolumeRecord {
	return slices.DeleteFunc(slices.Collect(in.cat.Volumes.all()), func(v *VolumeRecord) bool { return v.Deleting })
}

// Get returns a volume, also one in the trash. It returns nil if the volume is permanently deleted.
func (in *Inbound) Get(id layout.VolumeID) *VolumeRecord {
	if v := in.cat.Volumes.any(id); v != nil && !v.Deleting {
		return v
	}
	return nil
}

// Named returns a volume outside the trash.
func (in *Inbound) Named(name string) (*VolumeRecord, error) { return in.cat.Volumes.named(name) }

// WithIdentity returns the volume with the serial number of a designator, or nil. It prefers one outside the trash.
func (in *Inbound) WithIdentity(naa [16]byte) *VolumeRecord {
	serial := hex.EncodeToString(naa[8:])
	for v := range in.cat.Volumes.all() {
		if v.Serial == serial && !v.Deleting {
			return v
		}
	}
	return nil
}

// Mapped returns the LUNs of a volume as "IQN/LUN".
func (in *Inbound) Mapped(id layout.VolumeID) []string { return in.cat.Targets.mapped(id) }

// Pool returns a pool if it exists, and otherwise the default pool.
func (in *Inbound) Pool(wanted string) string {
	if _, known := in.cat.o.Space.Candidates(wanted); known {
		return wanted
	}
	return topology.DefaultPool
}

// Plan checks that the volumes can be created together and that their data fits, and returns their records without ids.
func (in *Inbound) Plan(kind snapshots.InboundKind, specs []InboundSpec) (out []*VolumeRecord, err error) {
	vs := in.cat.Volumes
	sizes := map[string]int64{}
	for _, q := range specs {
		if err := cmp.Or(q.Check(), in.checkIdentity(q.NAA), vs.checkForeignIdentity(q.Identity)); err != nil {
			return nil, err
		}
		if slices.ContainsFunc(out, func(v *VolumeRecord) bool { return v.Name == q.Name || v.NAA == q.NAA && q.NAA != [16]byte{} }) {
			return nil, apierr.New(apierr.Invalid, "volume %q is specified twice", q.Name)
		}
		if _, err := vs.vacant(q.Name, ""); err != nil {
			return nil, err
		}
		chunks := uint32(layout.ChunksFor(int64(q.Size), q.ChunkSize, q.StripeCount))
		list, err := vs.place(q.Pool, chunks, q.ChunkSize)
		sizes[q.Pool] += int64(q.Size)
		if err == nil {
			err = vs.checkOvercommit(q.Pool, sizes[q.Pool])
		}
		if err != nil {
			return nil, err
		}
		out = append(out, &VolumeRecord{
			Name: q.Name, Pool: q.Pool, Size: int64(q.Size), ChunkSize: q.ChunkSize, StripeUnit: q.StripeUnit, StripeCount: q.StripeCount,
			LogicalBlock: q.LogicalBlock, Ranges: []layout.Range{{Chunks: chunks, Copysets: list}}, NAA: q.NAA, Identity: q.Identity,
			Clone: snapshots.CloneState{Work: snapshots.Work{Bytes: q.DataBytes}},
		})
	}
	if err := in.cat.JobSpace.admitNew(string(kind), out); err != nil {
		return nil, err
	}
	return out, nil
}

// checkIdentity returns an error if a volume has the identity.
func (in *Inbound) checkIdentity(naa [16]byte) error {
	switch v := in.WithIdentity(naa); {
	case v == nil || naa == [16]byte{}:
		return nil
	case v.Trash != nil:
		return apierr.New(apierr.Exists, "the deleted volume %q has the same identity (NAA %x): undelete it (ashlar volume undelete %d), "+
			"or purge it (ashlar volume purge %[3]d)", v.Name, naa, uint64(v.ID))
	default:
		return apierr.New(apierr.Exists, "volume %q has the same identity (NAA %x), and hosts would take both for one disk: "+
			"restore with a new identity, or delete that volume first (ashlar volume delete %[1]s --now)", v.Name, naa)
	}
}

// Add adds a volume that Plan has returned to x, and sets its id.
func (in *Inbound) Add(x *metastore.Tx, v *VolumeRecord, state snapshots.Inbound) error {
	v.Clone = snapshots.CloneState{Inbound: state, Work: snapshots.Work{StartedUnixMs: in.cat.o.Now().UnixMilli(), Bytes: v.Clone.Work.Bytes}}
	return in.cat.Volumes.add(x, v)
}

// Put adds a changed copy of a record to x.
func (in *Inbound) Put(x *metastore.Tx, next *VolumeRecord) { in.cat.Volumes.put(x, next) }

// Fence is like Put, and revokes the right of all hosts and workers to write.
func (in *Inbound) Fence(x *metastore.Tx, next *VolumeRecord) {
	next = next.raised()
	next.Rights = next.Access
	in.cat.Volumes.put(x, next)
	x.Apply(in.cat.revoker.wake)
}

// Resized returns a copy of a record with another size. The caller has zeroed the data beyond a smaller one, and runs
// the change within Describer.Growing.
func (in *Inbound) Resized(v *VolumeRecord, size uint64) (*VolumeRecord, error) {
	vs := in.cat.Volumes
	next := *v
	if err := placement.CheckSize(size, v.LogicalBlock, v.ChunkSize, v.StripeCount); err != nil {
		return nil, err
	}
	next.Size = int64(size)
	next.DataEnd = 0
	if next.Size > v.Size {
		if err := cmp.Or(vs.checkOvercommit(v.Pool, next.Size-v.Size), vs.extend(&next)); err != nil {
			return nil, err
		}
	}
	return &next, next.layoutMap().Validate()
}

// Discard adds the permanent deletion of a volume to x.
func (in *Inbound) Discard(x *metastore.Tx, v *VolumeRecord) error {
	if err := in.cat.Admit(v, OpDeleteNow); err != nil {
		return err
	}
	in.cat.Volumes.put(x, in.cat.Trash.gone(v))
	x.Apply(in.cat.revoker.wake)
	return nil
}

// AdmitStandby returns an error if a new standby cannot take over an existing volume now.
func (in *Inbound) AdmitStandby(v *VolumeRecord) error {
	if v.Clone.Inbound.Kind == snapshots.InboundStandby {
		return in.cat.Admit(v, OpChangeStandby)
	}
	return in.cat.Admit(v, OpBecomeStandby)
}

// StoreFlag stores an inbound flag in all copysets of a volume.
func (in *Inbound) StoreFlag(ctx context.Context, v *VolumeRecord, flag snapshots.InboundFlag) error {
	if in.cat.o.Fences == nil {
		return errors.New("this metaserver has no connection to the copysets")
	}
	_, err := snapshots.ExchangeInboundFlag(ctx, in.cat.o.Fences, v.copysets(), v.CopyID(), v.Access, flag)
	return err
}

// KeptBytes returns the space per replica that only the versions of a volume use.
func (in *Inbound) KeptBytes(v *VolumeRecord) uint64 {
	_, kept := in.cat.o.Space.Stored(v.CopyID(), v.copysets())
	return kept
}
