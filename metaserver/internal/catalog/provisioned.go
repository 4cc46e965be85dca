package catalog

import "github.com/ashlar-storage/ashlar/storage/layout"

// ProvisionedByCopyset returns the size of the chunks that volumes have in each copyset, those in the trash included.
func (cat *Catalog) ProvisionedByCopyset() map[layout.CopysetID]uint64 {
	cat.w.RLock()
	defer cat.w.RUnlock()
	out := map[layout.CopysetID]uint64{}
	for _, records := range []map[layout.VolumeID]*VolumeRecord{cat.Volumes.mu.records, cat.Trash.mu.volumes} {
		for _, v := range records {
			if !v.Deleting {
				addChunks(out, v)
			}
		}
	}
	return out
}

// addChunks adds the size of a volume's chunks to their copysets.
func addChunks(sizes map[layout.CopysetID]uint64, v *VolumeRecord) {
	for _, r := range v.Ranges {
		n := uint64(len(r.Copysets))
		for i, id := range r.Copysets {
			sizes[id] += (uint64(r.Chunks) + n - 1 - uint64(i)) / n * uint64(v.ChunkSize)
		}
	}
}
