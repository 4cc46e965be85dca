package sealkey

import (
	"cmp"
	"context"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Earlier returns the keys that were replaced, oldest first. The caller must not modify them.
func (k *Keys) Earlier() [][]byte { return k.earlier }

// RecoveryKeyOutdated reports whether no recovery key file has been saved since the key was replaced.
func (k *Keys) RecoveryKeyOutdated() bool { return k.record().Unsaved }

// Saved notes that a recovery key file has the keys of this term.
func (k *Keys) Saved(ctx context.Context) error {
	return k.change(ctx, func(_ *metastore.Tx, r *Record) error {
		r.Unsaved = false
		return nil
	})
}

// Show describes the key, and lists the secrets that should be changed.
func (k *Keys) Show(ctx context.Context) (*metav1.SealKeyReply, error) {
	out := &metav1.SealKeyReply{Rotation: k.Progress()}
	r := k.record()
	out.ReplacedUnixMs = r.ReplacedUnixMs
	out.RecoveryKeyOutdated = r.Unsaved
	if k.Sealer == nil {
		return out, nil
	}
	out.Id = trust.SealKeyID(k.Sealer.Key())
	if out.GetRotation() != "" {
		return out, nil
	}
	for _, t := range k.o.Tables {
		var changes []*metav1.NeededChange
		err := k.each(ctx, t.Name, func(key string, record []byte) { changes = append(changes, k.changes(t.Fields(key, record))...) })
		if err != nil {
			return nil, err
		}
		slices.SortStableFunc(changes, func(a, b *metav1.NeededChange) int { return cmp.Compare(a.GetKind(), b.GetKind()) })
		out.Changes = append(out.Changes, changes...)
	}
	return out, nil
}

// changes returns the exposed and the lost secrets of a record. Those with the same remedy count as one.
func (k *Keys) changes(fields []seal.Field) (out []*metav1.NeededChange) {
	for _, f := range fields {
		if len(f.Sealed) == 0 {
			continue
		}
		plain, err := k.Sealer.Open(f.Sealed, f.Place)
		for _, s := range f.Secrets(plain) {
			if err != nil || k.Sealer.Exposed(s.Value) {
				out = append(out, &metav1.NeededChange{Kind: s.Kind, Subject: s.Subject, Lost: err != nil, Advice: s.Advice, Commands: s.Commands})
			}
		}
	}
	return slices.CompactFunc(out, func(a, b *metav1.NeededChange) bool { return a.GetSubject() == b.GetSubject() })
}
