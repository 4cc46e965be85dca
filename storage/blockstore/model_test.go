package blockstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

const (
	modelChunk    = 3*256<<10 + 64<<10 // three leaves and a part
	modelBlocks   = modelChunk / layout.BlockSize
	modelVolumes  = 2
	modelChunks   = 2
	modelCopysets = 3
)

// modelChunkData is a chunk of the model; it is never changed, so that copies of a model share it. wrote tells which write a
// block is of, 0: it is not allocated. So two chunks share a block when that is the same.
type modelChunkData struct {
	data  []byte
	wrote [modelBlocks]uint64
	// inherited are the blocks that a base has.
	inherited [modelBlocks]bool
}

// own returns wrote of a block that is not inherited, else 0.
func (c *modelChunkData) own(b int) uint64 {
	if c.inherited[b] {
		return 0
	}
	return c.wrote[b]
}

// modelWrites numbers the writes of blocks.
var modelWrites atomic.Uint64

// modelContent is what the chunks of a copyset hold.
type modelContent map[layout.ChunkID]*modelChunkData

// model is what a copyset must hold.
type model struct {
	index, term uint64
	state       []byte
	chunks      modelContent
	// versions are those of the volumes; last is the last number that was given to one.
	versions map[modelVersion]modelContent
	last     map[layout.VolumeID]uint64
	// bases are those of the versions, and under number 0 of the contents. ended are the versions that a rebase has left to the sweep.
	bases map[modelVersion]modelVersion
	ended map[modelVersion]bool
}

type modelVersion struct {
	volume layout.VolumeID
	n      uint64
}

func newModel() *model {
	return &model{
		chunks: modelContent{}, versions: map[modelVersion]modelContent{}, last: map[layout.VolumeID]uint64{},
		bases: map[modelVersion]modelVersion{}, ended: map[modelVersion]bool{},
	}
}

func (m *model) clone() *model {
	c := *m
	c.chunks = maps.Clone(m.chunks)
	c.versions = maps.Clone(m.versions)
	c.last = maps.Clone(m.last)
	c.bases, c.ended = maps.Clone(m.bases), maps.Clone(m.ended)
	return &c
}

// change replaces a chunk by a copy that fn changes.
func (m *model) change(ch layout.ChunkID, fn func(c *modelChunkData)) {
	c := &modelChunkData{data: make([]byte, modelChunk)}
	if old := m.chunks[ch]; old != nil {
		copy(c.data, old.data)
		c.wrote, c.inherited = old.wrote, old.inherited
	}
	fn(c)
	m.chunks[ch] = c
}

func (m *model) write(ch layout.ChunkID, off int, p []byte) {
	m.change(ch, func(c *modelChunkData) {
		copy(c.data[off:], p)
		for b := off / layout.BlockSize; b*layout.BlockSize < off+len(p); b++ {
			c.wrote[b] = modelWrites.Add(1)
			c.inherited[b] = false
		}
	})
}

// unmap discards whole blocks, and zeroes the rest of the range too if zero is set.
func (m *model) unmap(ch layout.ChunkID, off, n int, zero bool) {
	m.change(ch, func(c *modelChunkData) {
		for b := (off + layout.BlockSize - 1) / layout.BlockSize; (b+1)*layout.BlockSize <= off+n; b++ {
			clear(c.data[b*layout.BlockSize : (b+1)*layout.BlockSize])
			c.wrote[b] = 0
			c.inherited[b] = false
		}
		if zero {
			clear(c.data[off : off+n])
			for _, b := range []int{off / layout.BlockSize, (off + n - 1) / layout.BlockSize} {
				if c.wrote[b] != 0 && (b*layout.BlockSize < off || (b+1)*layout.BlockSize > off+n) {
					c.wrote[b] = modelWrites.Add(1)
					c.inherited[b] = false
				}
			}
		}
	})
}

// check compares a copyset with the model.
func (m *model) check(c *Copyset) error {
	if i, t := c.Applied(); i != m.index || t != m.term {
		return fmt.Errorf("copyset %d: applied %d.%d, want %d.%d", c.ID(), i, t, m.index, m.term)
	}
	usage := make(map[layout.VolumeID]int64)
	for v := range layout.VolumeID(modelVolumes) {
		for i := range uint32(modelChunks) {
			n, err := m.chunks.check(c, layout.ChunkID{Volume: v, Index: i})
			if err != nil {
				return fmt.Errorf("copyset %d: %w", c.ID(), err)
			}
			if n > 0 {
				usage[v] += n
			}
		}
	}
	if got := c.Usage(); !maps.Equal(got, usage) {
		return fmt.Errorf("copyset %d: usage %v, want %v", c.ID(), got, usage)
	}
	return m.checkVersions(c)
}

// check compares a chunk of a copyset with the model, and returns its allocated bytes.
func (m modelContent) check(c *Copyset, ch layout.ChunkID) (allocated int64, err error) {
	want := m.of(ch)
	got := make([]byte, modelChunk)
	if _, err := c.Read(ch, 0, got, nil); err != nil {
		return 0, err
	}
	if !bytes.Equal(got, want.data) {
		return 0, fmt.Errorf("chunk %v: wrong bytes", ch)
	}
	runs, err := c.Allocated(ch, 0, modelChunk, nil)
	if err != nil {
		return 0, err
	}
	found, err := c.FindChunks(ch, 1)
	if err != nil {
		return 0, err
	}
	if !found[0] && (len(runs) > 1 || runs[0].Allocated) {
		return 0, fmt.Errorf("chunk %v has blocks, and is not found", ch)
	}
	b := 0
	for _, r := range runs {
		for range r.Length / layout.BlockSize {
			if want.wrote[b] != 0 != r.Allocated {
				return 0, fmt.Errorf("chunk %v block %d: allocated %v", ch, b, r.Allocated)
			}
			if want.own(b) != 0 {
				allocated += layout.BlockSize
			}
			b++
		}
	}
	if b != modelBlocks {
		return 0, fmt.Errorf("chunk %v: %d blocks in the map", ch, b)
	}
	return allocated, nil
}

// of returns what a chunk must hold.
func (m modelContent) of(ch layout.ChunkID) *modelChunkData {
	if c := m[ch]; c != nil {
		return c
	}
	return &modelChunkData{data: make([]byte, modelChunk)}
}

// checkContents compares the versions of a volume with the model.
func (m *model) checkContents(c *Copyset, v layout.VolumeID) error {
	var want []uint64
	m.dropAgain(c)
	for x, content := range m.versions {
		if x.volume != v || m.ended[x] {
			continue
		}
		want = append(want, x.n)
		for i := range uint32(modelChunks) {
			ch := layout.ChunkID{Volume: v, Index: i}
			got := make([]byte, modelChunk)
			crcs, err := c.History().Read(x.n, ch, 0, got, nil)
			if err != nil {
				return err
			}
			if !bytes.Equal(got, content.of(ch).data) || !slices.Equal(crcs, blockCRCs(got)) {
				return fmt.Errorf("copyset %d chunk %v: wrong bytes in version %d", c.ID(), ch, x.n)
			}
		}
	}
	slices.Sort(want)
	if got := c.History().Of(v); !slices.Equal(got, want) {
		return fmt.Errorf("copyset %d volume %d: versions %v, want %v", c.ID(), v, got, want)
	}
	return nil
}

// checkVersions compares the versions of a copyset with the model, and the space that only they take.
func (m *model) checkVersions(c *Copyset) error {
	for v := range layout.VolumeID(modelVolumes) {
		if err := errors.Join(m.checkContents(c, v), m.checkCompared(c, v)); err != nil {
			return err
		}
	}
	space := map[layout.VolumeID]VolumeSpace{}
	c.content.AddSpace(space)
	got := map[layout.VolumeID]int64{}
	want := m.versionUsage()
	for v, u := range space {
		if u.Versions != 0 {
			got[v] = u.Versions
		}
	}
	if !maps.Equal(got, want) {
		return fmt.Errorf("copyset %d: only versions have %v, want %v", c.ID(), got, want)
	}
	return nil
}

// versionUsage returns the bytes of each volume that only versions have.
func (m *model) versionUsage() map[layout.VolumeID]int64 {
	type block struct {
		ch layout.ChunkID
		b  int
		n  uint64
	}
	seen := map[block]bool{}
	mark := func(content modelContent, kept map[layout.VolumeID]int64) {
		for ch, c := range content {
			for b := range c.wrote {
				if k := (block{ch, b, c.own(b)}); k.n != 0 && !seen[k] {
					seen[k] = true
					kept[ch.Volume] += layout.BlockSize
				}
			}
		}
	}
	mark(m.chunks, map[layout.VolumeID]int64{})
	kept := map[layout.VolumeID]int64{}
	for x, content := range m.versions {
		of := modelContent{}
		for ch, c := range content {
			if ch.Volume == x.volume {
				of[ch] = c
			}
		}
		mark(of, kept)
	}
	return kept
}

// heldImage is an image with what it must hold.
type heldImage struct {
	im   *Image
	want *model
}

// frozenModel is a Frozen with what it makes durable.
type frozenModel struct {
	f    *Frozen
	want *model
}

// loggedData is what an entry of the raft log holds in the data file. It is never changed.
type loggedData struct {
	runs []Blocks
	data []byte
}

// harness runs random operations on a store and on the model.
type harness struct {
	t    *testing.T
	rng  *rand.Rand
	d    *testDisk
	s    *Store
	now  map[layout.CopysetID]*model
	held []heldImage
	// gathered are those that were not exchanged.
	gathered []*Gathered
	// frozen are those that are not committed.
	frozen    []frozenModel
	nextIndex uint64
	// exchanged counts the blocks that were moved.
	exchanged int
	// deltas is not 0 once the index has had deltas. While full is set, it cannot create tables.
	deltas uint64
	full   atomic.Bool
	// resumes means that installers are suspended.
	resumes bool

	// mu guards what follows: Pebble's goroutines do file operations too. It is held while a crash is noted, so that
	// both file systems crash at one moment.
	mu sync.Mutex
	// durable is what is durable for certain, next what will be when the operation in progress ends; nil outside.
	durable, next map[layout.CopysetID]*model
	// logged are the entries of the raft log, whose records are durable.
	logged []loggedData
	// armed is the number of file operations until the next crash. If every is not 0, further ones follow at that distance.
	armed, every int
	crashes      []crash
	crashRNG     *rand.Rand
}

// crash is what a crash leaves: a disk, the states that may be found there, and the entries of the raft log.
type crash struct {
	disk   *testDisk
	want   []map[layout.CopysetID]*model
	logged []loggedData
}

func newHarness(t *testing.T, seed uint64) *harness {
	h := &harness{
		t: t, rng: rand.New(rand.NewPCG(seed, 99)), crashRNG: rand.New(rand.NewPCG(seed, 98)), d: newDisk(t),
		now: map[layout.CopysetID]*model{}, durable: map[layout.CopysetID]*model{},
	}
	// Small writes are deferred in most runs, some of them until there is no more room.
	h.d.opts.DeferBelow = []int{0, 0, 6 << 10, -1}[seed%4]
	h.d.opts.DeferredBytes = []int64{0, 64 << 10, 1 << 20}[seed%3]
	h.open()
	return h
}

// strike is called before every file operation. When the time has come it notes what a crash would leave.
func (h *harness) strike() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.armed == 0 {
		return
	}
	h.armed--
	if h.armed > 0 {
		return
	}
	c := &testDisk{opts: h.d.opts}
	c.index = h.d.index.CrashClone(pebblevfs.CrashCloneCfg{
		UnsyncedDataPercent: []int{0, 50, 100}[h.crashRNG.IntN(3)], RNG: h.crashRNG,
	})
	c.fs = h.d.fs.Crash(h.crashRNG)
	want := []map[layout.CopysetID]*model{h.durable}
	if h.next != nil {
		want = append(want, h.next)
	}
	h.crashes = append(h.crashes, crash{disk: c, want: want, logged: slices.Clone(h.logged)})
	h.armed = h.every
}

func (h *harness) open() {
	opts := h.d.opts
	opts.IndexFS = errorfs.Wrap(h.d.index, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			h.strike()
		}
		if h.full.Load() && op.Kind == errorfs.OpCreate && strings.HasSuffix(op.Path, ".sst") {
			return syscall.ENOSPC
		}
		return nil
	}))
	fs := vfstest.NewFault(h.d.fs, func(op vfstest.Op) vfstest.Fault {
		if op.Kind != vfstest.OpReadAt {
			h.strike()
		}
		return vfstest.Fault{}
	})
	s, err := Open(fs, testDir, testID, opts)
	if err != nil {
		h.t.Fatalf("open: %v", err)
	}
	s.bin.Leaves = 2 // so that deleted content is found in portions
	h.s = s
}

func (h *harness) fail(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h *harness) copyset(id layout.CopysetID) *Copyset {
	c, err := h.s.Copyset(id)
	h.fail(err)
	return c
}

// transition runs an operation that makes next durable, or leaves it as it was.
func (h *harness) transition(next map[layout.CopysetID]*model, fn func() error) {
	h.mu.Lock()
	h.next = next
	h.mu.Unlock()
	h.fail(fn())
	h.mu.Lock()
	h.next = nil
	h.durable = next
	h.mu.Unlock()
}

func (h *harness) randChunk() layout.ChunkID {
	return layout.ChunkID{Volume: layout.VolumeID(h.rng.IntN(modelVolumes)), Index: uint32(h.rng.IntN(modelChunks))}
}

// randRange returns a range of sectors, often small, sometimes of whole blocks.
func (h *harness) randRange() (off, n int) {
	n = 512 * (1 + h.rng.IntN(20))
	if h.rng.IntN(6) == 0 {
		n = 512 * (1 + h.rng.IntN(modelChunk/512))
	}
	off = 512 * h.rng.IntN((modelChunk-n)/512+1)
	if h.rng.IntN(2) == 0 {
		off = off &^ 4095
		n = (n + 4095) &^ 4095
		n = min(n, modelChunk-off)
	}
	return off, n
}

// randData returns n random bytes. Like fillRandom, it is not checked by the race detector.
//
//go:norace
func (h *harness) randData(n int) []byte {
	p := make([]byte, n)
	x := h.rng.Uint64()
	for i := 0; i < n; i += 8 {
		x = x*6364136223846793005 + 1442695040888963407
		for j := range 8 {
			p[i+j] = byte(x >> (8 * j))
		}
	}
	if x>>63 == 0 { // each sector ends in its own checksum, so that all such blocks have the same one
		for sector := range slices.Chunk(p, 512) {
			binary.LittleEndian.PutUint32(sector[508:], layout.CRC(sector[:508]))
		}
	}
	return p
}

// step does one random operation, and sees that the space balances after it.
func (h *harness) step() {
	h.operate()
	h.checkBalance()
}

// checkBalance checks that the parts of the data file add up.
func (h *harness) checkBalance() {
	u := h.s.Space()
	sum := layout.BlockSize + u.Incoming + u.Logged + u.Reclaimable + u.Spare + u.Holes
	for _, v := range u.Volumes {
		sum += v.Content + v.Versions
	}
	logged := int64(0)
	for _, x := range h.logged {
		logged += int64(len(x.data))
	}
	if sum != u.File || u.Reclaimable < 0 || u.Logged > logged {
		h.t.Fatalf("the space does not balance: %+v is %d, the log has %d", u, sum, logged)
	}
}

func (h *harness) create(id layout.CopysetID) {
	next := maps.Clone(h.durable)
	next[id] = newModel()
	h.transition(next, func() error { _, err := h.s.Create(id); return err })
	h.now[id] = newModel()
}

func (h *harness) operate() {
	id := layout.CopysetID(1 + h.rng.IntN(modelCopysets))
	m := h.now[id]
	if m == nil {
		h.create(id)
		return
	}
	switch k := h.rng.IntN(100); {
	case k < 3:
		h.fail(listSome(h.copyset(id), h.rng))
	case k < 60:
		h.mutate(id, m)
	case k < 71:
		h.read(id, m)
	case k < 75:
		h.gather(id)
	case k < 82:
		h.freeze(id, m)
	case k < 87:
		h.commit()
	case k < 88:
		h.commitWhileFull(id, m)
	case k < 90:
		h.commit()
	case k < 94:
		h.snapshot(id, m)
	case k < 98:
		h.endImage()
	case k < 99:
		h.fail(m.check(h.copyset(id)))
	case h.rng.IntN(4) == 0:
		h.remove(id)
	}
}

func (h *harness) mutate(id layout.CopysetID, m *model) {
	c := h.copyset(id)
	ch := h.randChunk()
	off, n := h.randRange()
	switch k := h.rng.IntN(56); {
	case k >= 50:
		h.fail(m.inherit(c, ch, h.rng))
	case k >= 44:
		h.version(c, ch.Volume, m)
	case k >= 40:
		h.sideload(c, ch, m)
	case k < 28:
		p := h.randData(n)
		var crcs []uint32
		if sp, err := extent.NewSpan(uint32(off), n); err == nil && h.rng.IntN(2) == 0 {
			from, _ := sp.WholeBlocks()
			crcs = append([]uint32{}, blockCRCs(p[min(sp.At(from), len(p)):])...)
		}
		h.fail(c.Write(ch, uint32(off), p, crcs))
		m.write(ch, off, p)
	case k < 34:
		h.fail(c.Discard(ch, uint32(off), uint32(n)))
		m.unmap(ch, off, n, false)
	case k < 39:
		h.fail(c.WriteZeroes(ch, uint32(off), uint32(n)))
		m.unmap(ch, off, n, true)
	case !m.lends(ch.Volume):
		h.fail(c.DeleteVolume(ch.Volume))
		maps.DeleteFunc(m.bases, func(x, _ modelVersion) bool { return x.volume == ch.Volume })
		maps.DeleteFunc(m.ended, func(x modelVersion, _ bool) bool { return x.volume == ch.Volume })
		maps.DeleteFunc(m.chunks, func(x layout.ChunkID, _ *modelChunkData) bool { return x.Volume == ch.Volume })
		maps.DeleteFunc(m.versions, func(x modelVersion, _ modelContent) bool { return x.volume == ch.Volume })
		delete(m.last, ch.Volume)
	}
	h.nextIndex++
	m.index = h.nextIndex
	m.term = 1 + h.nextIndex/7
	c.SetApplied(m.index, m.term)
}

// version takes a version of the volume, or deletes one.
func (h *harness) version(c *Copyset, v layout.VolumeID, m *model) {
	m.dropAgain(c)
	if have := m.free(v); len(have) > 0 && h.rng.IntN(5) < len(have) {
		n := have[h.rng.IntN(len(have))]
		h.fail(deleteVersion(c, v, n))
		m.drop(v, n)
		m.swept(v)
		if err := deleteVersion(c, v, n); !errors.Is(err, ErrNoVersion) {
			h.t.Fatalf("a version was deleted twice: %v", err)
		}
		return
	}
	n := m.last[v] + 1 + h.rng.Uint64N(3)
	h.fail(c.History().Take(v, n))
	m.take(v, n)
	if err := c.History().Take(v, n); !errors.Is(err, ErrRange) {
		h.t.Fatalf("a version was taken twice: %v", err)
	}
}

// sideload stores the data of an entry, has the log hold it, and applies it, or not. It drops another entry now and then.
func (h *harness) sideload(c *Copyset, ch layout.ChunkID, m *model) {
	n := 1 + h.rng.IntN(40)
	x := h.log(n)
	if h.rng.IntN(5) > 0 {
		off := h.rng.IntN(modelBlocks-n+1) * layout.BlockSize
		var crcs []uint32
		if h.rng.IntN(2) == 0 {
			crcs = blockCRCs(x.data)
		}
		h.fail(c.Adopt(ch, uint32(off), x.data, crcs, x.runs))
		m.write(ch, off, x.data)
	}
	for len(h.logged) > 8 || len(h.logged) > 0 && h.rng.IntN(3) == 0 {
		h.unlog(h.rng.IntN(len(h.logged)))
	}
}

// log adds an entry with n blocks to the log.
func (h *harness) log(n int) loggedData {
	x := loggedData{data: h.randData(n * layout.BlockSize)}
	var err error
	x.runs, err = h.s.StoreBlocks(x.data)
	h.fail(err)
	h.fail(h.s.SyncBlocks())
	h.mu.Lock()
	h.logged = append(h.logged, x)
	h.mu.Unlock()
	return x
}

// unlog drops entry k of the log.
func (h *harness) unlog(k int) {
	x := h.logged[k]
	h.mu.Lock()
	h.logged = slices.Delete(slices.Clone(h.logged), k, k+1)
	h.mu.Unlock()
	h.fail(h.checkLogged(x))
	h.s.ReleaseBlocks(x.runs)
}

// checkLogged reads the data of an entry of the log back.
func (h *harness) checkLogged(x loggedData) error {
	got := make([]byte, len(x.data))
	if err := h.s.LoadBlocks(x.runs, got); err != nil {
		return err
	}
	if !bytes.Equal(got, x.data) {
		return errors.New("an entry's blocks were used for something else")
	}
	return nil
}

func (h *harness) read(id layout.CopysetID, m *model) {
	ch := h.randChunk()
	off, n := h.randRange()
	want := make([]byte, n)
	if c := m.chunks[ch]; c != nil {
		copy(want, c.data[off:])
	}
	mustRead(h.t, h.copyset(id), ch, uint32(off), want)
}

func (h *harness) freeze(id layout.CopysetID, m *model) {
	m.state = fmt.Appendf(nil, "state %d", m.index)
	h.frozen = append(h.frozen, frozenModel{h.copyset(id).Freeze(m.state), m.clone()})
}

// gather copies what is scattered, or ends what was copied before.
func (h *harness) gather(id layout.CopysetID) {
	if len(h.gathered) < 3 && h.rng.IntN(2) == 0 {
		if h.rng.IntN(2) == 0 { // what is not durable is left alone
			h.freeze(id, h.now[id])
			h.commitAll()
		}
		g := copyAnyway(h.t, h.copyset(id), h.randChunk(), h.rng)
		if g == nil {
			return
		}
		h.gathered = append(h.gathered, g)
		return
	}
	if len(h.gathered) == 0 {
		return
	}
	k := h.rng.IntN(len(h.gathered))
	g := h.gathered[k]
	h.gathered = slices.Delete(h.gathered, k, k+1)
	if h.rng.IntN(5) > 0 {
		n, err := g.c.Exchange(g)
		h.fail(err)
		h.exchanged += n
	}
	g.Drop()
}

// commitAll commits all that was frozen.
func (h *harness) commitAll() { h.commitFirst(len(h.frozen)) }

func (h *harness) commit() { h.commitFirst(h.rng.IntN(len(h.frozen) + 1)) }

func (h *harness) commitFirst(n int) { h.commitWith(n, h.s.Commit) }

// commitWhileFull commits all that was frozen, first without space for the index. The copyset changes meanwhile.
func (h *harness) commitWhileFull(id layout.CopysetID, m *model) {
	h.freeze(id, m)
	h.commitWith(len(h.frozen), func(fs []*Frozen) error {
		h.full.Store(true)
		if err := h.s.Commit(fs); !errors.Is(err, ErrNoSpace) {
			return fmt.Errorf("a checkpoint without space: %v", err) //nolint:errorlint // it may be nil
		}
		for range 4 {
			h.mutate(id, m)
			h.read(id, m)
		}
		h.full.Store(false)
		return errors.Join(commitPatiently(h.s, fs[:1+h.rng.IntN(len(fs))]), h.s.Commit(fs))
	})
}

func (h *harness) commitWith(n int, commit func([]*Frozen) error) {
	next := maps.Clone(h.durable)
	var fs []*Frozen
	for _, f := range h.frozen[:n] {
		fs = append(fs, f.f)
		next[f.f.Copyset().ID()] = f.want
	}
	h.transition(next, func() error { return commit(fs) })
	h.frozen = h.frozen[n:]
	if h.deltas == 0 {
		h.deltas = countDeltas(h.t, h.s)
	}
}

func (h *harness) snapshot(id layout.CopysetID, m *model) {
	if len(h.held) >= 3 {
		return
	}
	m.state = fmt.Appendf(nil, "image %d", m.index)
	im, err := h.copyset(id).Image(m.state)
	h.fail(err)
	h.held = append(h.held, heldImage{im, m.sent(h.copyset(id))})
}

// sent returns what an image of c brings. It lacks the versions that are dropped there.
func (m *model) sent(c *Copyset) *model {
	out := m.clone()
	for x := range m.ended {
		if !slices.Contains(c.History().Of(x.volume), x.n) {
			delete(out.ended, x)
			delete(out.versions, x)
		}
	}
	return out
}

// endImage compares an image, or installs it, and closes it.
func (h *harness) endImage() {
	if len(h.held) == 0 {
		return
	}
	k := h.rng.IntN(len(h.held))
	x := h.held[k]
	h.held = slices.Delete(h.held, k, k+1)
	defer x.im.Close()
	id := x.im.Copyset()
	if h.rng.IntN(2) == 0 || h.now[id] == nil {
		h.compare(x)
		return
	}
	in, err := h.s.NewInstaller(id)
	h.fail(err)
	defer in.Abort()
	if h.rng.IntN(4) == 0 { // one that does not end
		used := h.s.Usage().Used
		_, err := io.CopyN(in, imageReader(x.im), 1000+int64(h.rng.IntN(1<<20)))
		if err != nil && !errors.Is(err, io.EOF) {
			h.fail(err)
		}
		want := h.s.Usage().Used - used
		for _, g := range h.gathered {
			want += g.Bytes()
		}
		if u := h.s.Space(); u.Incoming != want {
			h.t.Fatalf("%d bytes are on their way, want %d", u.Incoming, want)
		}
		return
	}
	if way := h.rng.IntN(4); way < 2 {
		err = sendParts(x.im, in, way == 0)
	} else {
		_, err = x.im.WriteTo(chopper{in, h.rng})
	}
	h.fail(err)
	next := maps.Clone(h.durable)
	next[id] = x.want.clone()
	h.transition(next, func() error { _, err := in.Finish(); return err })
	if unlisted := h.copyset(id).History().Unlisted(); len(unlisted) > 0 {
		h.t.Fatalf("an image left the volumes %v without change lists", unlisted)
	}
	h.now[id] = x.want.clone()
	h.frozen = slices.DeleteFunc(h.frozen, func(f frozenModel) bool {
		if f.f.Copyset().ID() != id {
			return false
		}
		h.fail(h.s.Commit([]*Frozen{f.f})) // obsolete: it must change nothing
		return true
	})
}

// compare reads an image and compares it with the model.
func (h *harness) compare(x heldImage) {
	got := newModel()
	for {
		r, err := x.im.NextRun()
		if errors.Is(err, io.EOF) {
			break
		}
		h.fail(err)
		got.write(r.Chunk, int(r.First)*layout.BlockSize, r.Data)
		if !slices.Equal(blockCRCs(r.Data), r.CRCs) {
			h.t.Fatal("an image has wrong checksums")
		}
	}
	for ch, want := range x.want.chunks {
		have := got.chunks.of(ch)
		for b := range want.wrote {
			if (have.wrote[b] != 0) != (want.own(b) != 0) {
				h.t.Fatalf("an image has chunk %v block %d, or not", ch, b)
			}
			if at := b * layout.BlockSize; !want.inherited[b] && !bytes.Equal(have.data[at:at+layout.BlockSize], want.data[at:at+layout.BlockSize]) {
				h.t.Fatalf("an image has wrong bytes in chunk %v", ch)
			}
		}
	}
	if i, t := x.im.Applied(); i != x.want.index || t != x.want.term || string(x.im.State()) != string(x.want.state) {
		h.t.Fatal("an image has the wrong header")
	}
}

func (h *harness) remove(id layout.CopysetID) {
	next := maps.Clone(h.durable)
	delete(next, id)
	h.transition(next, func() error { return h.s.Remove(id) })
	delete(h.now, id)
	h.frozen = slices.DeleteFunc(h.frozen, func(f frozenModel) bool { return f.f.Copyset().ID() == id })
}

func (h *harness) arm(n int) {
	h.mu.Lock()
	h.armed = n
	h.mu.Unlock()
}

func (h *harness) hasCrashed() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.crashes) > 0
}

// reopen closes the store and opens it again, on the disk that a crash left if there was one.
func (h *harness) reopen() {
	for _, x := range h.held {
		x.im.Close()
	}
	h.held = nil
	h.frozen = nil
	h.gathered = nil
	if h.rng.IntN(3) == 0 {
		useWithEarlierRelease(h.t, h.s)
	}
	h.fail(h.s.Close())
	h.mu.Lock()
	left := crash{disk: h.d, want: []map[layout.CopysetID]*model{h.durable}, logged: h.logged}
	if len(h.crashes) > 0 {
		left = h.crashes[0]
	}
	h.armed = 0
	h.crashes = nil
	h.mu.Unlock()
	h.restart(left)
}

// restart opens the store that a crash has left, and checks it.
func (h *harness) restart(left crash) {
	h.d, h.logged = left.disk, left.logged
	h.open()
	for _, x := range h.logged {
		h.fail(h.s.HoldBlocks(x.runs))
	}
	for _, x := range h.logged {
		h.fail(h.checkLogged(x))
	}
	var errs []error
	for _, w := range left.want {
		err := h.checkAll(w)
		if err == nil {
			h.durable = w
			h.now = make(map[layout.CopysetID]*model)
			for id, m := range w {
				h.now[id] = m.clone()
			}
			return
		}
		errs = append(errs, err)
	}
	h.t.Fatalf("after reopen: %v", errors.Join(errs...))
}

// checkAll compares the store with the model of all copysets, and the space that it uses.
func (h *harness) checkAll(want map[layout.CopysetID]*model) error {
	ids := slices.Sorted(maps.Keys(want))
	if got := h.s.Copysets(); !slices.Equal(got, ids) {
		return fmt.Errorf("copysets %v, want %v", got, ids)
	}
	used := int64(layout.BlockSize)
	for id, m := range want {
		c := h.copyset(id)
		if !bytes.Equal(c.State(), m.state) {
			return fmt.Errorf("copyset %d: state %q, want %q", id, c.State(), m.state)
		}
		if err := m.check(c); err != nil {
			return err
		}
		for _, n := range c.Usage() {
			used += n
		}
		for _, n := range m.versionUsage() {
			used += n
		}
	}
	logged := int64(0)
	for _, x := range h.logged {
		logged += int64(len(x.data))
	}
	staged := int64(0)
	if h.resumes {
		staged = h.s.Space().Incoming
	}
	if u := h.s.Usage(); u.Used != used+staged || u.PendingFree > logged {
		return fmt.Errorf("usage %+v, want %d used", u, used)
	}
	if u := h.s.Space(); u.Reclaimable != 0 || u.Incoming != staged {
		return fmt.Errorf("after an open something waits: %+v", u)
	}
	return nil
}

func TestModel(t *testing.T) {
	exchanged := 0
	deltas := uint64(0)
	seeds := simScaled(6, 2)
	for seed := range testenv.Seeds(t, seeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			h := newHarness(t, seed)
			for i := range 400 {
				h.step()
				if i%150 == 149 {
					h.reopen()
				}
			}
			h.reopen()
			h.fail(h.s.Close())
			exchanged += h.exchanged
			deltas += h.deltas
		})
	}
	if os.Getenv("SIM_SEED") != "" { // a few other seeds need not reach each case
		return
	}
	if deltas == 0 {
		t.Error("no checkpoint wrote a delta")
	}
	if exchanged < 100*seeds/6 {
		t.Errorf("only %d blocks were gathered", exchanged)
	}
}

func TestCrash(t *testing.T) {
	testenv.Slow(t)
	seeds := 14
	if testenv.Race {
		seeds = scaled(4, 2)
	}
	for seed := range testenv.Seeds(t, seeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			h := newHarness(t, 1000+seed)
			for range simScaled(6, 2) {
				h.arm(1 + h.rng.IntN(300))
				for i := 0; i < 300 && !h.hasCrashed(); i++ {
					h.step()
				}
				h.reopen()
			}
			h.fail(h.s.Close())
		})
	}
}
