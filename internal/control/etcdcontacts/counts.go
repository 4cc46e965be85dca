package etcdcontacts

import (
	"slices"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// partnersMax is the number of partners above which former members are dropped, so that a state fits into a message.
const partnersMax = 32

func indexOf(c *metav1.EtcdCounts, partner string) int {
	return slices.IndexFunc(c.GetPartners(), func(p *metav1.EtcdPartner) bool { return p.GetName() == partner })
}

// exceeds reports whether a has a contact that b lacks. Both are counts of the same member, and may be nil.
func exceeds(a, b *metav1.EtcdCounts) bool {
	mayHaveDropped := b.GetDropped() > a.GetDropped()
	return slices.ContainsFunc(a.GetPartners(), func(p *metav1.EtcdPartner) bool {
		i := indexOf(b, p.GetName())
		if i < 0 {
			return !mayHaveDropped
		}
		return p.GetCount() > b.GetPartners()[i].GetCount()
	})
}

// merged returns the higher of each count. a may be nil.
func merged(a, b *metav1.EtcdCounts) *metav1.EtcdCounts {
	if a.GetDropped() > b.GetDropped() {
		a, b = b, a
	}

	out := proto.CloneOf(b)
	for _, p := range a.GetPartners() {
		i := indexOf(out, p.GetName())
		switch {
		case i >= 0:
			out.Partners[i].Count = max(out.GetPartners()[i].GetCount(), p.GetCount())
		case a.GetDropped() == b.GetDropped():
			out.Partners = append(out.Partners, proto.CloneOf(p))
		}
	}
	return out
}

// raise counts a contact with a partner.
func raise(c *metav1.EtcdCounts, partner string) {
	var count uint64
	if i := indexOf(c, partner); i >= 0 {
		count = c.GetPartners()[i].GetCount()
		c.Partners = slices.Delete(c.Partners, i, i+1)
	}
	c.Partners = append(c.Partners, &metav1.EtcdPartner{Name: partner, Count: count + 1})
}

// dropFormerMembers limits the number of partners. A member is never dropped, however long it is off: its count would start
// again below what it remembers.
func dropFormerMembers(c *metav1.EtcdCounts, isMember func(name string) bool) {
	for len(c.GetPartners()) > partnersMax {
		i := slices.IndexFunc(c.GetPartners(), func(p *metav1.EtcdPartner) bool { return !isMember(p.GetName()) })
		if i < 0 {
			return
		}
		c.Partners = slices.Delete(c.Partners, i, i+1)
		c.Dropped++
	}
}
