package repository

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math/bits"
	"slices"
	"sync"
)

// In format 2, a pack ends with a hash of each of its blocks, so that data can be compared without downloading it. The hashes
// are not in the indexes, which would be twenty times as large, and which are read far more often. Without them, data
// counts as different.
const (
	blockHashSize = 16
	// hashEntrySize is the size of an entry of the table without its hashes: the record's offset, its extent, and a count.
	hashEntrySize = 4 + 2 + 1
)

type blockHash [blockHashSize]byte

// hashBlocks returns the hashes of the blocks in data, one after the other.
func (r *Repository) hashBlocks(data []byte) []byte {
	mac := hmac.New(sha256.New, r.derive(r.id[:], "ashlar block hash"))
	hashes := make([]byte, 0, len(data)/blockSize*blockHashSize+sha256.Size)
	for block := range slices.Chunk(data, blockSize) {
		mac.Reset()
		mac.Write(block)
		hashes = mac.Sum(hashes)[:len(hashes)+blockHashSize]
	}
	return hashes
}

// appendHashEntry adds the hashes of a record's blocks to the table of its pack.
func appendHashEntry(table []byte, e *extent, hashes []byte) []byte {
	table = binary.LittleEndian.AppendUint32(table, uint32(e.offset))
	table = binary.LittleEndian.AppendUint16(table, uint16(e.number))
	table = append(table, byte(len(hashes)/blockHashSize))
	return append(table, hashes...)
}

// readHashTable returns the table of a pack, which is empty if it has none.
func (r *Repository) readHashTable(ctx context.Context, p *pack) ([]byte, error) {
	if p.Hashes == 0 {
		return nil, nil
	}
	record, err := r.get(ctx, nil, p.Name, p.Hashes, p.Size-p.Hashes)
	if err := checkLength(p.Name, record, p.Size-p.Hashes, err); err != nil {
		return nil, err
	}
	return r.cipher(p.Name, p.Salt).open(record[:0], record, int(p.Hashes))
}

// comparer compares blocks with those of an index. It reads each table that it needs once, and is safe for concurrent use.
type comparer struct {
	r *Repository
	x *index

	mu struct {
		sync.Mutex
		loads map[*pack]func() error
		// hashes has those of the blocks that the index uses. Zero means unknown.
		hashes map[int]*[extentBlocks]blockHash
	}
}

func (r *Repository) newComparer(x *index) *comparer {
	c := &comparer{r: r, x: x}
	c.mu.loads = map[*pack]func() error{}
	c.mu.hashes = map[int]*[extentBlocks]blockHash{}
	return c
}

// equal returns the blocks of some content that an extent of the index is known to have too.
func (c *comparer) equal(ctx context.Context, number int, content fingerprint, data []byte) (uint64, error) {
	e := c.x[number]
	if e == nil || e.blocks&content.blocks == 0 {
		return 0, nil
	}
	if e.fingerprint == content {
		return content.blocks, nil
	}
	for _, p := range e.asPieces() {
		if err := c.load(ctx, p.pack); err != nil {
			return 0, err
		}
	}
	c.mu.Lock()
	known := c.mu.hashes[number] // complete, because all its packs are loaded
	c.mu.Unlock()
	if known == nil {
		return 0, nil
	}
	var equal uint64
	hashes := c.r.hashBlocks(data)
	for rest := content.blocks; rest != 0; rest &= rest - 1 {
		block := bits.TrailingZeros64(rest)
		if known[block] == blockHash(hashes) {
			equal |= 1 << block
		}
		hashes = hashes[blockHashSize:]
	}
	return equal, nil
}

func (c *comparer) load(ctx context.Context, p *pack) error {
	c.mu.Lock()
	once := c.mu.loads[p]
	if once == nil {
		once = sync.OnceValue(func() error {
			table, err := c.r.readHashTable(ctx, p)
			if errors.Is(err, ErrDamaged) {
				return nil
			}
			c.add(p, table)
			return err
		})
		c.mu.loads[p] = once
	}
	c.mu.Unlock()
	return once()
}

// add keeps the hashes of a table that the index uses. It ignores the rest of a table that is not valid.
func (c *comparer) add(from *pack, table []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(table) >= hashEntrySize {
		offset := binary.LittleEndian.Uint32(table)
		number := int(binary.LittleEndian.Uint16(table[4:]))
		count := int(table[6])
		end := hashEntrySize + count*blockHashSize
		if number >= sliceExtents || end > len(table) {
			return
		}
		for _, p := range c.x[number].asPieces() {
			if p.pack == from && p.offset == offset && bits.OnesCount64(p.stored) == count {
				c.addPieceLocked(number, p, table[hashEntrySize:end])
			}
		}
		table = table[end:]
	}
}

func (c *comparer) addPieceLocked(number int, p piece, hashes []byte) {
	if c.mu.hashes[number] == nil {
		c.mu.hashes[number] = new([extentBlocks]blockHash)
	}
	for rest := p.used; rest != 0; rest &= rest - 1 {
		block := bits.TrailingZeros64(rest)
		c.mu.hashes[number][block] = blockHash(hashes[place{blocks: p.stored}.of(block)*blockHashSize:])
	}
}

// without removes some blocks from the content of an extent. It modifies data.
func (f fingerprint) without(drop uint64, data []byte) (fingerprint, []byte) {
	left := fingerprint{blocks: f.blocks &^ drop}
	var crcs []uint32
	for rest := left.blocks; rest != 0; rest &= rest - 1 {
		block := data[place{blocks: f.blocks}.of(bits.TrailingZeros64(rest))*blockSize:][:blockSize]
		sum := crc32.Checksum(block, castagnoli)
		copy(data[len(crcs)*blockSize:], block)
		crcs = append(crcs, sum)
	}
	data = data[:len(crcs)*blockSize]
	if len(crcs) > 0 {
		left.crc = combineCRCs(crcs)
		left.hash = contentHash(left.blocks, data)
	}
	return left, data
}
