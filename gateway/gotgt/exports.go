package gotgt

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/target"
	"github.com/ashlar-storage/ashlar/gateway/internal/volumes"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// export is a volume that an initiator may write.
type export struct {
	volume    *metav1.Volume
	placement *layout.Map
	initiator string
	// binding is the number of the binding that allows the initiator, or 0.
	binding uint64
}

// findExport returns the volume that matches, or the reason why the initiator cannot write it.
func findExport(exports *metav1.Exports, initiator string, matches func(*metav1.Volume) bool) (export, error) {
	i := slices.IndexFunc(exports.GetVolumes(), matches)
	if i < 0 {
		return export{}, errors.New("it does not exist, or no target maps it")
	}
	v := exports.GetVolumes()[i]
	if v.GetState() != metav1.VolumeState_VOLUME_STATE_ACTIVE || v.GetWithheld() {
		return export{}, errors.New("it is not available to hosts now")
	}
	entry := findAccess(exports, v.GetId(), initiator)
	if entry == nil {
		return export{}, fmt.Errorf("no target that maps it for writing allows the initiator %s", initiator)
	}
	placement := volumes.MapOf(v)
	if err := placement.Validate(); err != nil {
		return export{}, err
	}
	return export{volume: v, placement: placement, initiator: initiator, binding: entry.GetBinding()}, nil
}

// findAccess returns an access list entry that lets the initiator write a volume, or nil.
func findAccess(exports *metav1.Exports, id uint64, initiator string) *metav1.Initiator {
	writable := func(l *metav1.LUN) bool { return l.GetVolumeId() == id && !l.GetReadOnly() }
	for _, t := range exports.GetTargets() {
		if !slices.ContainsFunc(t.GetLuns(), writable) {
			continue
		}
		for _, entry := range t.GetInitiators() {
			if entry.GetName() == initiator || entry.GetName() == target.AnyInitiator {
				return entry
			}
		}
	}
	return nil
}

// next returns the same volume in newer exports, or the reason why its hosts cannot continue.
func (e export) next(exports *metav1.Exports) (export, error) {
	same := func(v *metav1.Volume) bool {
		return v.GetId() == e.volume.GetId() && bytes.Equal(v.GetNaa(), e.volume.GetNaa())
	}
	now, err := findExport(exports, e.initiator, same)
	switch {
	case err != nil:
		return export{}, err
	case now.binding != e.binding:
		return export{}, errors.New("the initiator's binding has ended")
	case now.volume.GetRollbacks() != e.volume.GetRollbacks():
		return export{}, errors.New("it was rolled back")
	case now.volume.GetSalvage() != e.volume.GetSalvage():
		return export{}, errors.New("it was salvaged")
	}
	return now, nil
}

// firstExports returns the current exports.
func (v *Volume) firstExports(ctx context.Context) (*metav1.Exports, error) {
	var first *metav1.Exports
	received := errors.New("received")
	err := v.meta.WatchExports(ctx, v.gateway, func(exports *metav1.Exports) error {
		first = exports
		return received
	})
	if first == nil {
		return nil, fmt.Errorf("get the exports: %w", err)
	}
	return first, nil
}

// watch applies each change of the exports, until ctx is done.
func (v *Volume) watch(ctx context.Context) {
	_ = v.meta.WatchExports(ctx, v.gateway, func(exports *metav1.Exports) error { // it returns only the error of ctx
		v.apply(exports)
		return nil
	})
}

// apply passes exports to the router and the handle, or revokes the handle.
func (v *Volume) apply(exports *metav1.Exports) {
	if now, err := v.opened.next(exports); err != nil {
		v.revoke(err)
	} else {
		v.router.SetDirectory(volumes.DirectoryOf(exports))
		v.fills.Set(now.placement.Volume, now.volume.GetFill())
		v.handle.SetMap(now.placement)
		v.handle.SetAccess(layout.AccessGeneration(now.volume.GetAccessGeneration()))
	}

	v.applied.Store(exports.GetRevision())
	select {
	case v.exportsApplied <- struct{}{}:
	default:
	}
}
