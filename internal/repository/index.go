package repository

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"math/bits"
	"time"
)

const (
	blockSize       = 4096
	extentBlocks    = 64
	extentSize      = extentBlocks * blockSize
	sliceExtents    = SliceSize / extentSize
	packMax         = 16 << 20
	indexMax        = 16 << 20
	extentEntrySize = 60
)

// pack is an entry of the pack table of an index.
type pack struct {
	Name string `json:"name"`
	Size int64  `json:"size"`
	Salt []byte `json:"salt"`
}

// fingerprint describes the content of an extent. Blocks of zeroes are not part of it.
type fingerprint struct {
	// blocks has bit i set if block i is stored.
	blocks uint64
	// crc is the CRC32C of the stored blocks' CRC32Cs.
	crc  uint32
	hash [sha256.Size]byte
}

func blockBytes(blocks uint64) int { return bits.OnesCount64(blocks) * blockSize }

// extent is an entry of an index.
type extent struct {
	fingerprint
	// number counts from the start of the slice.
	number int
	pack   *pack
	// offset and length locate the record. It is compressed if it is shorter than the blocks and a tag.
	offset, length int
}

// index has the extents of a slice by their number, with nil for those without data.
type index [sliceExtents]*extent

type indexHead struct {
	Slice uint32  `json:"slice"`
	Packs []*pack `json:"packs"`
}

func (x *index) extents() []*extent {
	var list []*extent
	for _, e := range x {
		if e != nil {
			list = append(list, e)
		}
	}
	return list
}

// packUse returns how many bytes of each pack the index refers to.
func (x *index) packUse() map[*pack]int64 {
	use := map[*pack]int64{}
	for _, e := range x {
		if e != nil {
			use[e.pack] += int64(e.length)
		}
	}
	return use
}

func (x *index) encode() (packs []*pack, entries []byte) {
	numbers := map[*pack]int{}
	for _, e := range x.extents() {
		n, ok := numbers[e.pack]
		if !ok {
			n, numbers[e.pack] = len(packs), len(packs)
			packs = append(packs, e.pack)
		}
		for _, field := range [...]int{e.number, n, e.offset, e.length} {
			entries = binary.LittleEndian.AppendUint32(entries, uint32(field))
		}
		entries = binary.LittleEndian.AppendUint64(entries, e.blocks)
		entries = binary.LittleEndian.AppendUint32(entries, e.crc)
		entries = append(entries, e.hash[:]...)
	}
	return packs, entries
}

// writeIndex stores an index that is not empty.
func (r *Repository) writeIndex(ctx context.Context, name objectName, slice uint32, x *index) (sliceRef, error) {
	packs, entries := x.encode()
	ref := sliceRef{Slice: slice, Index: name.String()}
	use := map[*pack]int64{}
	for _, e := range x.extents() {
		use[e.pack] += int64(blockBytes(e.blocks))
	}
	for p, data := range use {
		n, _ := parseObjectName(p.Name)
		ref.Foreign = ref.Foreign || n.Cluster != name.Cluster
		ref.DataBytes += data
		if n.index() == ref.Index {
			ref.NewBytes += data
		}
	}
	salt := random(saltSize)
	c := r.cipher(ref.Index, salt)
	object := r.sealCompressed(c, r.appendHeader(nil, salt), mustJSON(indexHead{slice, packs}))
	ref.Split = int64(len(object))
	object = r.sealCompressed(c, object, entries)
	ref.Size = int64(len(object))
	return ref, r.bucket.Put(ctx, ref.Index, object)
}

func parseIndexHead(ref sliceRef, content []byte) ([]*pack, error) {
	var head indexHead
	if json.Unmarshal(content, &head) != nil || head.Slice != ref.Slice || len(head.Packs) > sliceExtents {
		return nil, damaged(ref.Index, "its pack table is not valid")
	}
	own, _ := parseObjectName(ref.Index)
	for _, p := range head.Packs {
		if p == nil || p.Size <= headerSize || p.Size > packMax || len(p.Salt) != saltSize {
			return nil, damaged(ref.Index, "an entry of its pack table is not valid")
		}
		if name, ok := parseObjectName(p.Name); !ok || name.kind != kindPack || name.Family != own.Family {
			return nil, damaged(ref.Index, "a name in its pack table is not valid")
		}
	}
	return head.Packs, nil
}

// parseExtents checks that each extent lies within its pack, and within a volume of the given size.
func parseExtents(ref sliceRef, packs []*pack, entries []byte, volumeSize int64) (*index, error) {
	if len(entries)%extentEntrySize != 0 {
		return nil, damaged(ref.Index, "its extent table is not valid")
	}
	x := new(index)
	all := make([]extent, len(entries)/extentEntrySize)
	last := -1
	for i := range all {
		entry := entries[i*extentEntrySize:]
		field := func(n int) int { return int(binary.LittleEndian.Uint32(entry[4*n:])) }
		e := &all[i]
		*e = extent{number: field(0), offset: field(2), length: field(3)}
		e.blocks, e.crc = binary.LittleEndian.Uint64(entry[16:]), binary.LittleEndian.Uint32(entry[24:])
		copy(e.hash[:], entry[28:])
		lastBlock := extentOffset(ref.Slice, e.number) + int64(bits.Len64(e.blocks)-1)*blockSize
		if e.number <= last || e.number >= sliceExtents || field(1) >= len(packs) || e.blocks == 0 || lastBlock >= volumeSize ||
			e.offset < headerSize || e.length <= tagSize || e.length > blockBytes(e.blocks)+tagSize || int64(e.offset+e.length) > packs[field(1)].Size {
			return nil, damaged(ref.Index, "an entry of its extent table is not valid")
		}
		e.pack = packs[field(1)]
		x[e.number] = e
		last = e.number
	}
	return x, nil
}

// readIndexHead reads the first length bytes of an index, and returns its pack table.
func (r *Repository) readIndexHead(ctx context.Context, ref sliceRef, length int64) ([]*pack, objectCipher, []byte, error) {
	object, err := r.getExactly(ctx, nil, ref.Index, 0, length)
	if err != nil {
		return nil, objectCipher{}, nil, err
	}
	c, err := r.openHeader(ref.Index, object)
	if err != nil {
		return nil, c, nil, err
	}
	content, err := r.openCompressed(c, object[headerSize:ref.Split], headerSize, indexMax)
	if err != nil {
		return nil, c, nil, err
	}
	packs, err := parseIndexHead(ref, content)
	return packs, c, object, err
}

// readIndex returns the index of a slice of a backup, which is empty if the slice has no data or m is nil.
func (r *Repository) readIndex(ctx context.Context, m *manifest, slice uint32) (*index, error) {
	ref, ok := m.slice(slice)
	if !ok {
		return new(index), nil
	}
	packs, c, object, err := r.readIndexHead(ctx, ref, ref.Size)
	if err != nil {
		return nil, err
	}
	entries, err := r.openCompressed(c, object[ref.Split:], int(ref.Split), sliceExtents*extentEntrySize)
	if err != nil {
		return nil, err
	}
	return parseExtents(ref, packs, entries, m.Size)
}

// indexSummary is the cached list of the packs that an index names.
type indexSummary struct {
	packs []packKey
	// checked is when the whole index was last read, if ever, and listed is what a listing said then.
	checked time.Time
	listed  stamp
}

type packKey struct {
	key  uint64
	size int64
}

func (r *Repository) summarize(name string, packs []*pack, checked time.Time, listed stamp) *indexSummary {
	s := &indexSummary{make([]packKey, len(packs)), checked, listed}
	for i, p := range packs {
		s.packs[i] = packKey{r.pool.key(p.Name), p.Size}
	}
	r.remember(name, s, 16*len(packs))
	return s
}

func extentOffset(slice uint32, number int) int64 {
	return int64(slice)*SliceSize + int64(number)*extentSize
}
