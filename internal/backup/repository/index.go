package repository

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"math/bits"
	"slices"
)

const (
	blockSize    = 4096
	extentBlocks = 64
	extentSize   = extentBlocks * blockSize
	sliceExtents = SliceSize / extentSize
	packMax      = 16 << 20
	indexMax     = 16 << 20
)

// pack is an entry of the pack table of an index.
type pack struct {
	Name string `json:"name"`
	Size int64  `json:"size"`
	Salt []byte `json:"salt"`
	// Hashes is the offset of the table of block hashes, or 0.
	Hashes int64 `json:"hashes,omitempty"`
}

// holds reports whether the pack can have a record with some blocks at an offset.
func (p *pack) holds(offset, length int, blocks uint64) bool {
	return offset >= headerSize && length > tagSize && length <= blockBytes(blocks)+tagSize && int64(offset+length) <= p.Size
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

// extent is an entry of an index. It is one record, or it has pieces, no pack, and only the blocks of a fingerprint.
// It is not modified once it is in an index.
type extent struct {
	fingerprint
	// number counts from the start of the slice.
	number int
	pack   *pack
	// offset and length locate the record. It is compressed if it is shorter than the blocks and a tag.
	offset, length int
	pieces         []piece
	// replaced is set only in a result of records. It has the blocks of the record that must not be used.
	replaced uint64
}

// index has the extents of a slice by their number, with nil for those without data.
type index [sliceExtents]*extent

type indexHead struct {
	Slice uint32  `json:"slice"`
	Packs []*pack `json:"packs"`
	// Older has the layers below an index of format 2, oldest first.
	Older []indexRef `json:"older,omitempty"`
}

// indexObject is the decrypted content of an index.
type indexObject struct {
	indexHead
	ref     indexRef
	entries []byte
	// fromCopy means that the original is damaged.
	fromCopy bool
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
		for _, p := range e.asPieces() {
			use[p.pack] += p.usedBytes()
		}
	}
	return use
}

// describe returns the entry of a manifest for x, without the sizes of the index.
func (x *index) describe(name objectName, slice uint32) sliceRef {
	ref := sliceRef{Slice: slice, indexRef: indexRef{Index: name.String()}}
	use := map[*pack]int64{}
	for _, e := range x {
		for _, p := range e.asPieces() {
			use[p.pack] += int64(blockBytes(p.used))
		}
	}
	for p, data := range use {
		n, _ := parseObjectName(p.Name)
		ref.Foreign = ref.Foreign || n.Cluster != name.Cluster
		ref.DataBytes += data
		if n.index() == ref.Index {
			ref.NewBytes += data
		}
	}
	return ref
}

// sealIndex returns an index, and the offset of its second record.
func (r *Repository) sealIndex(name string, head indexHead, entries []byte) ([]byte, int64) {
	salt := random(saltSize)
	c := r.cipher(name, salt)
	object := r.sealCompressed(c, r.appendHeader(nil, salt), mustJSON(head))
	return r.sealCompressed(c, object, entries), int64(len(object))
}

func parseIndexHead(ref indexRef, slice uint32, content []byte) (head indexHead, err error) {
	if json.Unmarshal(content, &head) != nil || head.Slice != slice || len(head.Packs) > 2*sliceExtents {
		return head, damaged(ref.Index, "its pack table is not valid")
	}
	own, _ := parseObjectName(ref.Index)
	for _, p := range head.Packs {
		if p == nil || p.Size <= headerSize || p.Size > packMax || len(p.Salt) != saltSize || p.Hashes < 0 || p.Hashes >= p.Size {
			return head, damaged(ref.Index, "an entry of its pack table is not valid")
		}
		if name, ok := parseObjectName(p.Name); !ok || name.kind != kindPack || name.Family != own.Family {
			return head, damaged(ref.Index, "a name in its pack table is not valid")
		}
	}
	for i, older := range head.Older {
		if !ref.layered() || i >= layersMax-1 || !older.validIn(own.Family) || older == ref || slices.Index(head.Older, older) != i {
			return head, damaged(ref.Index, "its list of older indexes is not valid")
		}
	}
	return head, nil
}

// apply changes x as an index says, and returns the blocks that it covers. It checks that each record lies within its pack.
func (x *index) apply(o *indexObject) (*cover, error) {
	if o.ref.layered() {
		return x.applyLayer(o)
	}
	return x.applyFormat1(o)
}

// checkSize checks that all blocks lie within a volume of the given size.
func (x *index) checkSize(ref sliceRef, volumeSize int64) error {
	for n, e := range x {
		if e != nil && extentOffset(ref.Slice, n)+int64(bits.Len64(e.blocks)-1)*blockSize >= volumeSize {
			return damaged(ref.Index, "it has data beyond the end of the volume")
		}
	}
	return nil
}

// readIndexHead reads the first length bytes of an index or of its copy, as name says, and returns its first record.
func (r *Repository) readIndexHead(ctx context.Context, name string, ref indexRef, slice uint32, length int64) (indexHead, objectCipher, []byte, error) {
	object, err := r.get(ctx, nil, name, 0, length)
	if err := checkLength(name, object, length, err); err != nil {
		return indexHead{}, objectCipher{}, nil, err
	}
	c, err := r.openHeader(name, object)
	if err != nil {
		return indexHead{}, c, nil, err
	}
	content, err := r.openCompressed(c, object[headerSize:ref.headSize()], headerSize, indexMax)
	if err != nil {
		return indexHead{}, c, nil, err
	}
	head, err := parseIndexHead(ref, slice, content)
	return head, c, object, err
}

func (r *Repository) readIndexObject(ctx context.Context, ref indexRef, slice uint32) (*indexObject, error) {
	return readEither(ref.Index, func(name string) (*indexObject, error) {
		head, c, object, err := r.readIndexHead(ctx, name, ref, slice, ref.Size)
		if err != nil {
			return nil, err
		}
		entries, err := r.openCompressed(c, object[ref.headSize():], int(ref.headSize()), layerMax)
		return &indexObject{indexHead: head, ref: ref, entries: entries, fromCopy: name != ref.Index}, err
	})
}

// readIndex returns the extents of a slice of a backup. There are none if the slice has no data or m is nil.
func (r *Repository) readIndex(ctx context.Context, m *manifest, slice uint32) (*index, error) {
	x, _, err := r.readLayers(ctx, m, slice)
	return x, err
}

func extentOffset(slice uint32, number int) int64 {
	return int64(slice)*SliceSize + int64(number)*extentSize
}
