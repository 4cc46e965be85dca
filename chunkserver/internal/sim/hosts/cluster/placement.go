package cluster

import (
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// addCopyLocked returns the placement of the volume's next copy, which has one chunk in each of the copysets.
func (cl *Cluster) addCopyLocked(ids []layout.CopysetID) *layout.Map {
	m := &layout.Map{
		Volume: volumeID, Size: Blocks * layout.BlockSize, ChunkSize: Blocks * layout.BlockSize, StripeUnit: layout.BlockSize,
		StripeCount: uint32(len(ids)), Ranges: []layout.Range{{Chunks: uint32(len(ids)), Copysets: ids}},
	}
	if len(cl.copies) > 0 {
		m.Copy = volumeID + layout.VolumeID(len(cl.copies))
	}
	cl.copies = append(cl.copies, m)
	return m
}

func (cl *Cluster) copyOfLocked(id layout.VolumeID) *layout.Map { return cl.copies[id-volumeID] }

func (cl *Cluster) copyOf(id layout.VolumeID) *layout.Map {
	cl.Mu.Lock()
	defer cl.Mu.Unlock()
	return cl.copyOfLocked(id)
}

// copysetsOf returns the copysets of a copy, by chunk.
func copysetsOf(m *layout.Map) []layout.CopysetID { return m.Ranges[0].Copysets }

// inspect returns the state of a copy in each of its copysets, all of which must know it.
func (cl *Cluster) inspect(m *layout.Map) (infos []copyset.VolumeInfo) {
	cl.Mu.Lock()
	defer cl.Mu.Unlock()
	for _, id := range copysetsOf(m) {
		found, _ := cl.Copysets[id-1].state.Inspect(m.CopyID(), 1)
		infos = append(infos, found[0])
	}
	return infos
}

// valueAt returns the value of a block in version n. Version 0 is empty.
func (cl *Cluster) valueAt(e layout.Extent, n uint64) uint32 {
	cl.Mu.Lock()
	defer cl.Mu.Unlock()
	return cl.Copysets[e.Copyset-1].versions.values[layout.Base{Volume: e.Chunk.Volume, Version: n}][place{e.Chunk, e.Offset / layout.BlockSize}]
}

// current returns the placement in the metadata.
func (m *metaserver) current() *layout.Map {
	m.cl.Mu.Lock()
	defer m.cl.Mu.Unlock()
	return m.placement
}

// access returns the access generation in the metadata.
func (m *metaserver) access() layout.AccessGeneration {
	m.cl.Mu.Lock()
	defer m.cl.Mu.Unlock()
	return m.state.access
}

// A gateway gets new exports within exportMax, but one time in lateExportOneIn only within lateExportMax.
const exportMax, lateExportMax, lateExportOneIn = 20 * time.Millisecond, 5 * time.Second, 3

// placeLocked stores a placement and sends it to the gateways.
func (m *metaserver) placeLocked(placement *layout.Map) {
	m.placement = placement
	m.revision++
	revision := m.revision
	for _, gw := range m.cl.Gateways {
		most := exportMax
		if m.cl.Draw(uint64(gw.ID)<<8)%lateExportOneIn == 0 {
			most = lateExportMax
		}
		m.pushLocked(gw, most, func() { gw.place(revision, placement) })
	}
}

// beginRestore returns to an earlier placement, in a new era. It returns the access generation.
func (m *metaserver) beginRestore(placement *layout.Map) layout.AccessGeneration {
	m.cl.Mu.Lock()
	defer m.cl.Mu.Unlock()
	m.cl.Stats.Restores++
	m.recovered = make(chan struct{})
	m.placeLocked(placement)
	m.reserveLocked(&reservations{m.state.version + 1, m.state.access + 1<<32, m.state.barred})
	return m.state.access
}

// endRestore stores the placement that the copysets have revealed.
func (m *metaserver) endRestore(placement *layout.Map) {
	m.cl.Mu.Lock()
	defer m.cl.Mu.Unlock()
	m.placeLocked(placement)
	close(m.recovered)
	m.recovered = nil
}

// awaitRecoveryLocked waits until the placement in the metadata is the one in use. It releases the mutex meanwhile.
func (m *metaserver) awaitRecoveryLocked() {
	for m.recovered != nil {
		recovered := m.recovered
		m.cl.Mu.Unlock()
		<-recovered
		m.cl.Mu.Lock()
	}
}

// place applies exports with a placement, unless the gateway has newer ones.
func (gw *Gateway) place(revision uint64, placement *layout.Map) {
	gw.cl.Mu.Lock()
	if revision < gw.revision {
		gw.cl.Mu.Unlock()
		return
	}
	gw.revision = revision
	gw.exported = placement
	if placement.CopyID() > gw.placement.CopyID() {
		gw.placement = placement
	}
	router := gw.router
	units := maps.Clone(gw.units)
	gw.cl.Mu.Unlock()
	gw.cl.Logf("gateway %d gets copy %d in copysets %v", gw.ID, placement.CopyID(), copysetsOf(placement))
	router.SetDirectory(directory(placement))
	for _, i := range slices.Sorted(maps.Keys(units)) {
		units[i].handle.Load().SetMap(placement)
	}
}

// directory returns the directory of exports with a placement. Like the real one, it has only the copysets in use.
func directory(placement *layout.Map) chunkclient.Directory {
	d := chunkclient.Directory{Members: map[layout.CopysetID][]layout.ChunkserverID{}, Addresses: map[layout.ChunkserverID]string{}}
	for i := range Servers {
		s := layout.ChunkserverID(i + 1)
		d.Addresses[s] = strconv.Itoa(i + 1)
		for _, id := range copysetsOf(placement) {
			d.Members[id] = append(d.Members[id], s)
		}
	}
	return d
}
