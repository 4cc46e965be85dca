package catalog

import (
	"iter"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// The volumes of one limited user cannot use up a limit of the cluster. metaserver/DESIGN.md ("Limits") has the rule.

const (
	// sharePerFree is how much of a limit one owner may have for each unit that is still free.
	sharePerFree = 9
	// scopeTextMax bounds the labels and bindings of a Scope, in bytes. The automatic backups of the metadata must hold them.
	scopeTextMax = 24 << 20
	// grantOverhead approximates the bytes that an access entry takes besides its strings.
	grantOverhead = 200
)

// Usage is the use of a limit of the cluster.
type Usage = snapshots.Usage

// ownerOf returns the longest of the prefixes that a volume's name begins with, or "".
func ownerOf(name string, prefixes []string) (owner string) {
	for _, p := range prefixes {
		if len(p) > len(owner) && strings.HasPrefix(name, p) {
			owner = p
		}
	}
	return owner
}

// CheckShare returns an error if the owner of the volume with this name may not take more of a limit. held returns how much
// the volumes with a prefix have. It is called only when the limit is nearly reached. The caller holds the turn or the lock.
func (cat *Catalog) CheckShare(name string, u Usage, held func(prefix string) int) error {
	share := sharePerFree * (u.Max - u.Used)
	if u.Used < share {
		return nil
	}
	owner := ownerOf(name, cat.o.Owners())
	if owner == "" {
		return nil
	}
	n := held(owner)
	if n < share {
		return nil
	}
	return apierr.New(apierr.Exhausted, "the prefix %q has %d %s, and the remaining %d of the cluster's %d are kept for others: %s",
		owner, n, u.What, u.Max-u.Used, u.Max, u.Remedy)
}

// withPrefix yields the volumes whose names begin with a prefix, including those in the trash. The caller holds the turn or
// the lock.
func (cat *Catalog) withPrefix(prefix string) iter.Seq[*VolumeRecord] {
	return func(yield func(*VolumeRecord) bool) {
		for _, v := range cat.Volumes.covered(&Scope{Prefix: prefix}) {
			if !yield(v) {
				return
			}
		}
		for _, v := range cat.Trash.mu.volumes {
			if strings.HasPrefix(v.Name, prefix) && !yield(v) {
				return
			}
		}
	}
}

// perVolume returns a function for CheckShare that adds up what each volume has.
func (cat *Catalog) perVolume(count func(layout.VolumeID) int) func(prefix string) int {
	return func(prefix string) (n int) {
		for v := range cat.withPrefix(prefix) {
			n += count(v.ID)
		}
		return n
	}
}

// checkVolumeShare implements snapshots.Options.CheckShare.
func (cat *Catalog) checkVolumeShare(id layout.VolumeID, u Usage, count func(layout.VolumeID) int) error {
	return cat.CheckShare(cat.Volumes.any(id).Name, u, cat.perVolume(count))
}

// ownTargets yields the targets that bindings have created for the volumes with a prefix. The caller holds the turn or the lock.
func (ts *Targets) ownTargets(prefix string) iter.Seq[*TargetRecord] {
	return func(yield func(*TargetRecord) bool) {
		for _, v := range ts.cat.Volumes.covered(&Scope{Prefix: prefix}) {
			if len(ts.mu.index.byVolume[v.ID]) == 0 {
				continue
			}
			if t := ts.get(v.BindingTarget()); t != nil && !yield(t) {
				return
			}
		}
	}
}

// checkShare returns an error if a volume may not get a target of its own. The caller holds the turn.
func (ts *Targets) checkShare(v *VolumeRecord) error {
	u := Usage{What: "targets", Used: len(ts.mu.targets), Max: targetsMax, Remedy: "unbind another volume (ashlar volume unbind)"}
	return ts.cat.CheckShare(v.Name, u, func(prefix string) (n int) {
		for range ts.ownTargets(prefix) {
			n++
		}
		return n
	})
}

// labelBytes returns the size that counts against scopeTextMax. v may be nil.
func (v *VolumeRecord) labelBytes() (n int) {
	if v == nil || v.Deleting {
		return 0
	}
	for key, value := range v.Labels {
		n += len(key) + len(value)
	}
	return n
}

// bytes returns the size that counts against scopeTextMax.
func (g *SealedGrant) bytes() int {
	return grantOverhead + len(g.Name) + len(g.Binding.Host) + len(g.Binding.Note) + len(g.ChapUser) + len(g.MutualUser) +
		len(g.ChapSecret) + len(g.ChapOldSecret) + len(g.MutualSecret)
}

// checkText returns an error if the current change has a Scope whose labels and bindings may not grow by more bytes. The
// caller holds the turn.
func (cat *Catalog) checkText(more int) error {
	s := cat.scope
	if s == nil || more <= 0 {
		return nil
	}
	total := more
	for v := range cat.withPrefix(s.Prefix) {
		total += v.labelBytes()
	}
	for t := range cat.Targets.ownTargets(s.Prefix) {
		for i := range t.Grants {
			total += t.Grants[i].bytes()
		}
	}
	if total <= scopeTextMax {
		return nil
	}
	return apierr.New(apierr.Exhausted, "the labels and bindings of the volumes with the prefix %q have reached the limit of %s: "+
		"remove labels, unbind hosts, or purge deleted volumes (ashlar volume purge)", s.Prefix, format.RoundedSize(scopeTextMax))
}
