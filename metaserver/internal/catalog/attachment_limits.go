package catalog

import (
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Limits of the attachments. A host that enters by an entry for any initiator can invent names. Such names have
// limits of their own, so they can not lock out initiators that are allowed by name.
const (
	// volumeAttachmentsMax bounds the initiators of one volume. volumeWildcardMax bounds its initiators that only an entry for any
	// initiator allowed when they were last attached.
	volumeAttachmentsMax, volumeWildcardMax = 4096, 1024
	// clusterAttachmentsMax bounds the attachments of all volumes, clusterInitiatorsMax the initiators with an attachment.
	clusterAttachmentsMax, clusterInitiatorsMax = 500_000, 100_000
	// wildcardShare: initiators that only an entry for any initiator allows can use the first 1/wildcardShare of the cluster's
	// limits.
	wildcardShare = 2
)

// checkLimits returns the reason why a volume can not get another attachment, nil if it can. known: the initiator has an id
// already. The caller holds the turn.
func (p *Attachments) checkLimits(volume layout.VolumeID, initiator string, right accessRight, known bool) error {
	remedy := "delete volumes that are not needed: initiators are forgotten with the volumes that they used"
	pairs, ids := clusterAttachmentsMax, clusterInitiatorsMax
	if right.Any {
		remedy = "allow this one by name (ashlar target allow IQN --initiator " + initiator + ")"
		pairs, ids = pairs/wildcardShare, ids/wildcardShare
		if p.anyAttached(volume) >= volumeWildcardMax {
			return apierr.New(apierr.Exhausted, "volume %q has been used by %d initiators that only the entry for any initiator lets in, which is the limit: %s",
				right.Volume, volumeWildcardMax, remedy)
		}
	}
	switch {
	case len(p.mu.attachments[volume]) >= volumeAttachmentsMax:
		return apierr.New(apierr.Exhausted, "volume %q has been used by %d initiators, which is the limit for the life of a volume: make another volume",
			right.Volume, volumeAttachmentsMax)
	case p.mu.pairs >= pairs:
		return apierr.New(apierr.Exhausted, "the cluster remembers %d attachments of initiators to volumes, which is the limit: %s", p.mu.pairs, remedy)
	case !known && len(p.mu.initiators) >= ids:
		return apierr.New(apierr.Exhausted, "the cluster remembers %d initiators, which is the limit: %s", len(p.mu.initiators), remedy)
	}
	return nil
}

// anyAttached counts the initiators of a volume that only an entry for any initiator allowed. The caller holds the
// turn or mu.
func (p *Attachments) anyAttached(volume layout.VolumeID) int {
	count := 0
	for _, a := range p.mu.attachments[volume] {
		if a.Any {
			count++
		}
	}
	return count
}

// AtWildcardLimit returns the volumes, by id, that can not take another initiator by an entry for any initiator.
func (p *Attachments) AtWildcardLimit() []layout.VolumeID {
	p.mu.RLock()
	defer p.mu.RUnlock()
	var out []layout.VolumeID
	for _, id := range slices.Sorted(maps.Keys(p.mu.attachments)) {
		if len(p.mu.attachments[id]) >= volumeWildcardMax && p.anyAttached(id) >= volumeWildcardMax {
			out = append(out, id)
		}
	}
	return out
}

// Totals returns the numbers of attachments and of initiators.
func (p *Attachments) Totals() (attachments, initiators int) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.mu.pairs, len(p.mu.initiators)
}
