package volumes

import (
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// DirectoryOf returns the members of the exported copysets, and their addresses.
func DirectoryOf(m *metav1.Exports) chunkclient.Directory {
	d := chunkclient.Directory{
		Members:   map[layout.CopysetID][]layout.ChunkserverID{},
		Learners:  map[layout.CopysetID][]layout.ChunkserverID{},
		Addresses: map[layout.ChunkserverID]string{},
	}
	for _, id := range m.GetLostChunkservers() {
		d.Lost = append(d.Lost, layout.ChunkserverID(id))
	}
	for _, c := range m.GetChunkservers() {
		d.Addresses[layout.ChunkserverID(c.GetId())] = c.GetAddress()
	}
	for _, c := range m.GetCopysets() {
		for _, p := range c.GetPeers() {
			id, cs := layout.CopysetID(c.GetId()), layout.ChunkserverID(p.GetChunkserver())
			if p.GetRole() == metav1.PeerRole_PEER_ROLE_VOTER {
				d.Members[id] = append(d.Members[id], cs)
			} else {
				d.Learners[id] = append(d.Learners[id], cs)
			}
		}
	}
	return d
}

// MapOf returns the placement of a volume's chunks. It does not validate it.
func MapOf(v *metav1.Volume) *layout.Map {
	m := &layout.Map{
		Volume: layout.VolumeID(v.GetId()), Size: int64(v.GetSize()), ChunkSize: v.GetChunkSize(),
		StripeUnit: v.GetStripeUnit(), StripeCount: v.GetStripeCount(), Copy: layout.VolumeID(v.GetCopyId()),
	}
	for _, r := range v.GetRanges() {
		lr := layout.Range{First: r.GetFirst(), Chunks: r.GetChunks()}
		for _, c := range r.GetCopysets() {
			lr.Copysets = append(lr.Copysets, layout.CopysetID(c))
		}
		m.Ranges = append(m.Ranges, lr)
	}
	return m
}
