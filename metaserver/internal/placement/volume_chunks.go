package placement

import (
	"cmp"
	"math"
	"math/bits"
	"math/rand/v2"
	"slices"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Limits on volumes.
const (
	// volumeSizeMax is the largest volume, in bytes.
	volumeSizeMax = 1 << 50
	// chunkSizeMin and chunkSizeMax bound the chunk size, in bytes.
	chunkSizeMin, chunkSizeMax = 64 << 10, 256 << 20
	stripeCountMax             = 64
)

// A range of chunks uses one copyset for each rangeCopysetBytes, within these bounds. The lower one spreads the I/O of a
// small volume. The upper one bounds what involves all copysets of a volume: a write barrier has a second to reach them,
// each step of a diff holds a response from each, and a restore stores the lists of 64 volumes in one transaction.
const (
	rangeCopysetBytes                  = 32 << 30
	rangeCopysetsMin, rangeCopysetsMax = 256, 1024
)

// rangeCopysets returns the number of copysets for a range of chunks, if its pool has enough.
func rangeCopysets(chunks, chunkSize uint32) int {
	needed := (uint64(chunks)*uint64(chunkSize) + rangeCopysetBytes - 1) / rangeCopysetBytes
	return int(min(max(needed, rangeCopysetsMin), rangeCopysetsMax, uint64(chunks)))
}

// Geometry is the size of a volume and its division into chunks and stripes. Zero fields select the default.
type Geometry struct {
	Size                               uint64
	ChunkSize, StripeUnit, StripeCount uint32
	LogicalBlock                       uint32
}

// Complete fills in the defaults and validates the geometry.
func (q *Geometry) Complete() error {
	if q.ChunkSize == 0 {
		q.ChunkSize = layout.DefaultChunkSize
	}
	if q.StripeUnit == 0 {
		q.StripeUnit = q.ChunkSize
	}
	if q.StripeCount == 0 {
		q.StripeCount = 1
	}
	if q.LogicalBlock == 0 {
		q.LogicalBlock = 512
	}
	switch {
	case q.LogicalBlock != 512 && q.LogicalBlock != 4096:
		return apierr.New(apierr.Invalid, "the logical block size must be 512 or 4096 bytes, not %d", q.LogicalBlock)
	case bits.OnesCount32(q.ChunkSize) != 1 || q.ChunkSize < chunkSizeMin || q.ChunkSize > chunkSizeMax:
		return apierr.New(apierr.Invalid, "the chunk size must be a power of two from %s to %s, not %s",
			format.ExactSize(chunkSizeMin), format.ExactSize(chunkSizeMax), format.ExactSize(uint64(q.ChunkSize)))
	case q.StripeUnit%layout.BlockSize != 0 || q.ChunkSize%q.StripeUnit != 0:
		return apierr.New(apierr.Invalid, "the stripe unit, %s, is not a multiple of %s that divides the chunk size, %s",
			format.ExactSize(uint64(q.StripeUnit)), format.ExactSize(layout.BlockSize), format.ExactSize(uint64(q.ChunkSize)))
	case q.StripeCount > stripeCountMax:
		return apierr.New(apierr.Invalid, "a stripe must span 1 to %d chunks, not %d", stripeCountMax, q.StripeCount)
	}
	return CheckSize(q.Size, q.LogicalBlock, q.ChunkSize, q.StripeCount)
}

// CheckSize validates the size of a volume.
func CheckSize(size uint64, block, chunk, stripes uint32) error {
	switch {
	case size == 0:
		return apierr.New(apierr.Invalid, "the volume size is missing: specify one, for example 4GiB")
	case size%uint64(block) != 0:
		return apierr.New(apierr.Invalid, "the size, %s, is not a multiple of the logical block size, %d bytes", format.ExactSize(size), block)
	case size > volumeSizeMax:
		return apierr.New(apierr.Invalid, "the size, %s, exceeds the maximum volume size, %s", format.ExactSize(size), format.ExactSize(volumeSizeMax))
	case layout.ChunksFor(int64(size), chunk, stripes) >= math.MaxUint32:
		return apierr.New(apierr.Invalid, "a volume of %s needs too many chunks of %s: choose larger chunks", format.ExactSize(size), format.ExactSize(uint64(chunk)))
	}
	return nil
}

// Candidate is a copyset that can take data of new volumes.
type Candidate struct {
	ID layout.CopysetID
	// Free is the free space on the fullest chunkserver with a peer, in bytes.
	Free uint64
	// Live is false if the copyset lacks a quorum for a lasting reason.
	Live bool
	// NearlyFull is true if one of its disks has reached WarnShare.
	NearlyFull bool
	// Large is true if it holds so much more than the others that it is on its way to being oversized.
	Large bool
	// OneCopy is true if its pool keeps one replica although it has several disks, and no administrator has chosen that.
	OneCopy bool
}

// spreadShare: a volume may use at least one in so many copysets, even if they are nearly full. Otherwise it would make
// the few others too large to move.
const spreadShare = 8

// eligible returns the copysets with free space. It omits those that are not live, and then the large ones, unless they
// are the majority: an outage will end, but the volume would stay on the few others.
func eligible(candidates []Candidate) []Candidate {
	all := slices.DeleteFunc(slices.Clone(candidates), func(c Candidate) bool { return c.Free == 0 })
	for _, unwanted := range []func(Candidate) bool{func(c Candidate) bool { return !c.Live }, func(c Candidate) bool { return c.Large }} {
		if rest := slices.DeleteFunc(slices.Clone(all), unwanted); 2*len(rest) >= len(all) {
			all = rest
		}
	}
	return all
}

// spreadWidth returns how many of the eligible copysets a volume may use.
func spreadWidth(eligible []Candidate) int {
	spacious := 0
	for _, c := range eligible {
		if !c.NearlyFull {
			spacious++
		}
	}
	if spacious == 0 {
		return len(eligible)
	}
	return max(spacious, len(eligible)/spreadShare)
}

// PlaceChunks chooses distinct copysets of a pool for a range of chunks. It picks at random among the eligible copysets,
// weighted by free space. Nearly full ones are chosen only if there are too few others.
func PlaceChunks(pool string, candidates []Candidate, known bool, chunks, chunkSize uint32, rnd *rand.Rand) ([]layout.CopysetID, error) {
	switch {
	case !known:
		return nil, apierr.New(apierr.NotFound, "there is no pool %q with disks: see ashlar pool list and ashlar disk list", pool)
	case len(candidates) == 0:
		return nil, apierr.New(apierr.Precondition, "pool %q has no copysets yet: they are created when chunkservers in enough different zones "+
			"have registered (see ashlar cluster status)", pool)
	}
	type choice struct {
		id     layout.CopysetID
		weight float64
		// full is 1 for a copyset that is nearly full.
		full int
	}
	var choices []choice
	candidates = eligible(candidates)
	for _, r := range candidates {
		// Efraimidis-Spirakis keys: the largest ones form a sample without replacement, weighted by free space.
		c := choice{id: r.ID, weight: math.Log(1-rnd.Float64()) / float64(r.Free)}
		if r.NearlyFull {
			c.full = 1
		}
		choices = append(choices, c)
	}
	if len(choices) == 0 {
		return nil, apierr.New(apierr.Exhausted, "no copyset of pool %q has free space: delete data, free up space on the disks of its "+
			"chunkservers (see ashlar chunkserver list), or add chunkservers", pool)
	}
	slices.SortFunc(choices, func(a, b choice) int { return cmp.Or(cmp.Compare(a.full, b.full), cmp.Compare(b.weight, a.weight)) })
	choices = choices[:min(spreadWidth(candidates), rangeCopysets(chunks, chunkSize))]
	list := make([]layout.CopysetID, 0, len(choices))
	for _, c := range choices {
		list = append(list, c.id)
	}
	rnd.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list, nil
}
