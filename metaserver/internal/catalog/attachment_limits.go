package catalog

import (
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Limits on attachments. A host that is allowed by a wildcard entry can invent initiator names. Such names have their
// own limits, so that they cannot lock out initiators that are allowed by name.
const (
	// volumeAttachmentsMax bounds the initiators of one volume. volumeWildcardMax bounds those that were allowed only
	// by a wildcard entry when they last attached.
	volumeAttachmentsMax, volumeWildcardMax = 4096, 1024
	// clusterAttachmentsMax bounds the attachments of all volumes, and clusterInitiatorsMax the initiators with an
	// attachment.
	clusterAttachmentsMax, clusterInitiatorsMax = 500_000, 100_000
	// wildcardShare restricts initiators that are allowed only by a wildcard entry to the first 1/wildcardShare of the
	// cluster-wide limits.
	wildcardShare = 2
)

// checkLimits returns an error if a volume cannot take another attachment. known is true if the initiator already has
// an id.
func (b *attachBatch) checkLimits(volume layout.VolumeID, initiator string, right accessRight, known bool) error {
	remedy := "delete unneeded volumes, which also removes their attachments and initiators"
	pairs, ids := clusterAttachmentsMax, clusterInitiatorsMax
	if right.Any {
		remedy = "allow this one by name (ashlar target allow IQN --initiator " + initiator + ")"
		pairs, ids = pairs/wildcardShare, ids/wildcardShare
		if b.anyAttached(volume) >= volumeWildcardMax {
			return apierr.New(apierr.Exhausted, "volume %q has reached the limit of %d initiators that are allowed only by the wildcard entry: %s",
				right.Volume, volumeWildcardMax, remedy)
		}
	}
	cat := b.p.cat
	usedPairs := b.p.mu.pairs + len(b.added())
	usedIDs := len(b.p.mu.initiators) + len(b.initiators)
	switch {
	case b.count(volume) >= volumeAttachmentsMax:
		return apierr.New(apierr.Exhausted, "volume %q has reached its lifetime limit of %d initiators: create another volume",
			right.Volume, volumeAttachmentsMax)
	case usedPairs >= pairs:
		return apierr.New(apierr.Exhausted, "the cluster has reached the limit with %d attachments of initiators to volumes: %s", usedPairs, remedy)
	case !known && usedIDs >= ids:
		return apierr.New(apierr.Exhausted, "the cluster has reached the limit with %d known initiators: %s", usedIDs, remedy)
	}
	u := Usage{What: "attachments of initiators to volumes", Used: usedPairs, Max: pairs, Remedy: remedy}
	err := cat.CheckShare(right.Volume, u, cat.perVolume(b.count))
	if err != nil || known {
		return err
	}
	u = Usage{What: "known initiators", Used: usedIDs, Max: ids, Remedy: remedy}
	return cat.CheckShare(right.Volume, u, b.initiatorsOf)
}

// anyAttached counts the initiators of a volume that were allowed only by a wildcard entry. The caller holds the turn
// or mu.
func (p *Attachments) anyAttached(volume layout.VolumeID) int {
	count := 0
	for _, a := range p.mu.attachments[volume] {
		if a.Any {
			count++
		}
	}
	return count
}

// AtWildcardLimit returns the volumes that cannot take another initiator through a wildcard entry, sorted by id.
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
