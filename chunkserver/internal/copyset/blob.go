package copyset

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Versions of the encoding. blobVersion is for a state without exchanges.
// blobExchanges adds exchanges, blobCuts volumes that were in a cut, blobBases volumes that got a base, blobMoves
// temporary versions and seals, blobDescriptions the descriptions of volumes, and blobFills unfilled bases.
const (
	blobVersion      = 1
	blobExchanges    = 2
	blobCuts         = 3
	blobBases        = 4
	blobMoves        = 5
	blobDescriptions = 6
	blobFills        = 7
)

// Flags that are added to the version: blobSalvaged if the copyset was ever salvaged, and blobPair unless its Pair
// is zero.
const (
	blobSalvaged = 0x80
	blobPair     = 0x40
	blobFlags    = blobSalvaged | blobPair
)

// errBlob means that a state cannot be parsed. The checkpoint's own checksum was valid, so the state was written
// incorrectly.
var errBlob = errors.New("copyset: malformed state")

// Marshal returns the state as checkpoints and raft snapshots carry it. Equal states have equal encodings. v is an
// unsigned varint; lists are preceded by their length and sorted by their first field.
//
//	version:1 (1 to 7)
//	index:v term:v
//	configuration version:v  voters[v] learners[v] outgoing[v] learners next[v]  auto leave:1
//	peers[ peer:v chunkserver:v ]
//	volumes[ volume:v deleted:1 access:v
//	         initiators[ initiator:v epoch:v generation:v low water:v
//	                     outcomes[ distance to the seq before:v code:1 (unless OK: epoch:v generation:v access:v offset:v) ]
//	                     swaps[ seq:v volume:v chunk:v offset:v digest:16 ] ]
//	         from version 2 on: exchanges[ initiator:v epoch:v seq:v chunk:v offset:v length:v digest:16 ], not sorted
//	         from version 3 on: last cut:v versions[ number:v index:v (from version 4 on: base dropped:1) ] the newest is held:1
//	         from version 4 on: base  number of the last rebase:v
//	         from version 5 on: temporary:1 for each version  number of the seal:v successor:v
//	         from version 6 on: bytes of the description:v (unless 0: epoch:v generation:v description) ]
//	base: volume:v version:v, which may be a lost base, and in version 7 an unfilled one
//	if the version has blobSalvaged: number of the salvage:v term:v closed:1
//	if it has blobPair: active:1 number of the takeover:v alone since:v token:v
//	CRC32C:4, little endian, of all bytes before it
func (s *State) Marshal() []byte { return s.encode().b }

// Checkpoint is Marshal for the block store, which keeps the encoding in memory until the next checkpoint. The state's
// descriptions then refer to the result instead of taking the same memory again, so it must never be modified.
func (s *State) Checkpoint() []byte {
	e := s.encode()
	blob := bytes.Clone(e.b) // without spare capacity
	for _, d := range e.descriptions {
		end := d.offset + len(d.of.data)
		d.of.data = blob[d.offset:end:end]
	}
	return blob
}

func (s *State) encode() encoder {
	b := encoder{b: make([]byte, 0, s.Size())}
	version := versionFor(s.volumes)
	b.byte(version)
	b.u(s.index, s.term)
	s.members.marshal(&b)
	b.u(uint64(len(s.volumes)))
	for _, id := range slices.Sorted(maps.Keys(s.volumes)) {
		v := s.volumes[id]
		b.u(uint64(id))
		b.bool(v.deleted)
		b.u(uint64(v.access), uint64(len(v.initiators)))
		for _, ini := range slices.Sorted(maps.Keys(v.initiators)) {
			b.u(uint64(ini))
			v.initiators[ini].marshal(&b)
		}
		if version >= blobExchanges {
			b.exchanges(v.exchanges)
		}
		if version >= blobCuts {
			b.cuts(&v.cuts, s.holds[id] != 0, version >= blobBases)
		}
		if version >= blobMoves {
			b.move(v)
		}
		if version >= blobDescriptions {
			b.description(&v.description)
		}
	}
	if s.salvaged.Number != 0 {
		b.b[0] |= blobSalvaged
		b.salvaged(s.salvaged)
	}
	if t := s.members.Pair; t != (Pair{}) {
		b.b[0] |= blobPair
		b.pair(t)
	}
	b.b = binary.LittleEndian.AppendUint32(b.b, layout.CRC(b.b))
	return b
}

// versionFor returns the lowest version of the encoding that the volumes fit in.
func versionFor(volumes map[layout.VolumeID]*volume) byte {
	least := byte(blobVersion)
	for _, v := range volumes {
		switch {
		case v.cuts.base.Unfilled():
			return blobFills
		case len(v.description.data) > 0:
			least = blobDescriptions
		case v.moving():
			least = max(least, blobMoves)
		case v.cuts.rebased != 0 || slices.ContainsFunc(v.cuts.versions, version.lost):
			least = max(least, blobBases)
		case v.cuts.last != 0:
			least = max(least, blobCuts)
		case len(v.exchanges) > 0:
			least = max(least, blobExchanges)
		}
	}
	return least
}

func (e *encoder) exchanges(list []exchange) {
	e.u(uint64(len(list)))
	for i := range list {
		x := &list[i]
		e.u(uint64(x.initiator), uint64(x.epoch), uint64(x.seq), uint64(x.chunk), uint64(x.offset), uint64(x.length))
		e.b = append(e.b, x.digest[:]...)
	}
}

func (d *decoder) exchanges() (list []exchange) {
	for range d.count(22) {
		x := exchange{initiator: layout.InitiatorID(d.u()), epoch: layout.Epoch(d.u()), seq: layout.Seq(d.u())}
		x.chunk = uint32(d.u())
		x.offset = uint32(d.u())
		x.length = uint32(d.u())
		copy(x.digest[:], d.bytes(len(x.digest)))
		list = append(list, x)
	}
	return list
}

func (m *Members) marshal(b *encoder) {
	b.u(m.Version)
	for _, ids := range [][]uint64{m.Conf.GetVoters(), m.Conf.GetLearners(), m.Conf.GetVotersOutgoing(), m.Conf.GetLearnersNext()} {
		ids = slices.Sorted(slices.Values(ids))
		b.u(uint64(len(ids)))
		b.u(ids...)
	}
	b.bool(m.Conf.GetAutoLeave())
	b.u(uint64(len(m.Chunkservers)))
	for _, p := range slices.Sorted(maps.Keys(m.Chunkservers)) {
		b.u(uint64(p), uint64(m.Chunkservers[p]))
	}
}

func (ini *initiator) marshal(b *encoder) {
	b.u(uint64(ini.fence.Epoch), uint64(ini.fence.Generation), uint64(ini.win.low))
	last := ini.win.low
	b.u(uint64(ini.win.n))
	ini.win.each(func(seq layout.Seq, o Outcome) {
		b.u(uint64(seq - last))
		last = seq
		b.byte(byte(o.Code))
		if o.Code != OK {
			b.u(uint64(o.Fence.Epoch), uint64(o.Fence.Generation), uint64(o.Access), uint64(o.Offset))
		}
	})
	b.u(uint64(len(ini.swaps)))
	for _, s := range ini.swaps {
		b.u(uint64(s.seq), uint64(s.chunk.Volume), uint64(s.chunk.Index), uint64(s.offset))
		b.b = append(b.b, s.digest[:]...)
	}
}

// Unmarshal parses the output of Marshal. The state's descriptions refer to b, which must never be modified afterwards. It
// returns ErrVersion if a newer release wrote the state.
func Unmarshal(b []byte) (*State, error) {
	if len(b) > 0 && (b[0]&^blobFlags < blobVersion || b[0]&^blobFlags > blobFills) {
		return nil, fmt.Errorf("%w: state %d", ErrVersion, b[0])
	}
	if len(b) < 5 || layout.CRC(b[:len(b)-4]) != binary.LittleEndian.Uint32(b[len(b)-4:]) {
		return nil, fmt.Errorf("%w: checksum", errBlob)
	}
	d := decoder{b: b[1 : len(b)-4]}
	version := b[0] &^ blobFlags
	s := New(nil, d.u(), d.u())
	s.members = d.members()
	for range d.count(4) {
		id := layout.VolumeID(d.u())
		v := s.volume(id)
		v.deleted = d.bool()
		v.access = layout.AccessGeneration(d.u())
		for range d.count(6) {
			ini := layout.InitiatorID(d.u())
			v.add(ini, d.initiator())
			s.pairs++
		}
		if version >= blobExchanges {
			v.exchanges = d.exchanges()
		}
		if version >= blobCuts {
			if held := d.cuts(&v.cuts, version >= blobBases); held != 0 {
				s.holds[id] = held
			}
			s.bytes += len(v.cuts.versions) * versionBytes
		}
		if version >= blobMoves {
			d.move(v)
		}
		if version >= blobDescriptions {
			s.setDescription(v, d.description())
		}
		for _, ini := range v.initiators {
			s.count(v, ini)
		}
	}
	if b[0]&blobSalvaged != 0 {
		s.salvaged = d.salvaged()
	}
	if b[0]&blobPair != 0 {
		s.members.Pair = d.pair()
	}
	if d.bad || len(d.b) != 0 || !s.users.addAll(s.volumes) {
		return nil, errBlob
	}
	return s, nil
}

func (d *decoder) members() *Members {
	m := &Members{Version: d.u(), Conf: &raftpb.ConfState{}, Chunkservers: map[layout.PeerID]layout.ChunkserverID{}}
	for _, ids := range []*[]uint64{&m.Conf.Voters, &m.Conf.Learners, &m.Conf.VotersOutgoing, &m.Conf.LearnersNext} {
		for range d.count(1) {
			*ids = append(*ids, d.u())
		}
	}
	m.Conf.AutoLeave = new(d.bool())
	for range d.count(2) {
		p := layout.PeerID(d.u())
		m.Chunkservers[p] = layout.ChunkserverID(d.u())
	}
	return m
}

func (d *decoder) initiator() *initiator {
	ini := &initiator{fence: layout.Fence{Epoch: layout.Epoch(d.u()), Generation: layout.Generation(d.u())}}
	ini.win.low = layout.Seq(d.u())
	seq := ini.win.low
	for range d.count(2) {
		seq += layout.Seq(d.u())
		o := Outcome{Code: Code(d.byte())}
		if o.Code != OK {
			o.Fence = layout.Fence{Epoch: layout.Epoch(d.u()), Generation: layout.Generation(d.u())}
			o.Access, o.Offset = layout.AccessGeneration(d.u()), uint32(d.u())
		}
		if !ini.win.inside(seq) {
			d.bad = true
			return ini
		}
		ini.win.store(seq, o)
	}
	for range d.count(20) {
		s := swap{seq: layout.Seq(d.u())}
		s.chunk = layout.ChunkID{Volume: layout.VolumeID(d.u()), Index: uint32(d.u())}
		s.offset = uint32(d.u())
		copy(s.digest[:], d.bytes(len(s.digest)))
		ini.swaps = append(ini.swaps, s)
	}
	return ini
}

type encoder struct {
	b            []byte
	descriptions []encodedDescription
}

func (e *encoder) byte(v byte) { e.b = append(e.b, v) }

func (e *encoder) bool(v bool) {
	if v {
		e.byte(1)
		return
	}
	e.byte(0)
}

func (e *encoder) u(vs ...uint64) {
	for _, v := range vs {
		e.b = binary.AppendUvarint(e.b, v)
	}
}

// decoder reads from b. After an error it sets bad and returns zeros.
type decoder struct {
	b   []byte
	bad bool
}

func (d *decoder) u() uint64 {
	v, n := binary.Uvarint(d.b)
	if n <= 0 || d.bad {
		d.bad = true
		d.b = nil
		return 0
	}
	d.b = d.b[n:]
	return v
}

func (d *decoder) byte() byte {
	p := d.bytes(1)
	if p == nil {
		return 0
	}
	return p[0]
}

func (d *decoder) bool() bool { return d.byte() == 1 }

func (d *decoder) bytes(n int) []byte {
	if d.bad || len(d.b) < n {
		d.bad = true
		d.b = nil
		return nil
	}
	p := d.b[:n]
	d.b = d.b[n:]
	return p
}

// count reads the length of a list whose elements take at least size bytes each.
func (d *decoder) count(size uint64) uint64 {
	n := d.u()
	if n > uint64(len(d.b))/size {
		d.bad = true
		d.b = nil
		return 0
	}
	return n
}
