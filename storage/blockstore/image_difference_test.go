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
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// difference passes a difference of im to in, and returns its bytes. It stops with io.ErrUnexpectedEOF once these exceed limit.
func difference(im *Image, in *Installer, limit int64) (sent int64, err error) {
	if err := im.Omit(in.Have()); err != nil {
		return 0, err
	}
	var p ImagePart
	defer p.Free()
	for sent <= limit {
		err := im.NextPart(&p, true)
		if errors.Is(err, io.EOF) {
			return sent, nil
		}
		if err == nil {
			err = in.WritePart(p.Frames, p.Data)
		}
		if err != nil {
			return sent, err
		}
		sent += int64(len(p.Frames) + len(p.Data))
	}
	return sent, io.ErrUnexpectedEOF
}

// replicas are three stores that apply the same random entries to copyset 1, each at its own pace.
type replicas struct {
	t    *testing.T
	seed uint64
	rng  *rand.Rand
	all  []*harness
	// last is the last entry.
	last uint64
	// The counts show that the run has reached the cases that it is for.
	borrowed, resumed, loaded, overtaken, twins int
}

func (r *replicas) index(h *harness) uint64 { return h.now[1].index }

// apply applies up to n further entries.
func (r *replicas) apply(h *harness, n uint64) {
	own := h.rng
	for end := min(r.index(h)+n, r.last); r.index(h) < end; {
		h.nextIndex = r.index(h)
		h.rng = rand.New(rand.NewPCG(r.seed, h.nextIndex))
		h.mutate(1, h.now[1])
	}
	h.rng = own
}

// maintain does what a store does on its own.
func (r *replicas) maintain(h *harness) {
	switch k := r.rng.IntN(10); {
	case k < 4:
		h.freeze(1, h.now[1])
		h.commit()
	case k < 6:
		h.gather(1)
	}
}

// send sends an image, which is often interrupted, while the receiver goes on working.
func (r *replicas) send(from, to *harness) {
	m := from.now[1]
	m.state = fmt.Appendf(nil, "image %d", m.index)
	im, err := from.copyset(1).Image(m.state)
	from.fail(err)
	defer im.Close()
	want := m.sent(from.copyset(1))

	in, err := to.s.ResumeInstaller(1)
	to.fail(err)
	defer in.Suspend()
	resumed := len(in.staging.Have) > 0
	_, err = difference(im, in, []int64{1, 300 << 10, 1 << 20, 1 << 40}[r.rng.IntN(4)])
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return
	}
	to.fail(err)
	work := func() {
		if r.rng.IntN(3) == 0 {
			r.apply(to, r.rng.Uint64N(want.index-r.index(to)))
			r.maintain(to)
		}
	}
	work()
	to.fail(in.Sync())
	merged := in.merged
	work()

	next := maps.Clone(to.durable)
	next[1] = want.clone()
	to.transition(next, func() error { _, err := in.Finish(); return err })
	to.now[1] = want
	to.frozen = nil
	to.fail(want.check(to.copyset(1)))

	for count, reached := range map[*int]bool{
		&r.borrowed: in.Borrows(), &r.resumed: resumed, &r.loaded: in.staging.Loaded, &r.overtaken: merged != in.merged,
	} {
		if reached {
			*count++
		}
	}
}

func (r *replicas) step() {
	h := r.all[r.rng.IntN(len(r.all))]
	from := r.all[r.rng.IntN(len(r.all))]
	switch k := r.rng.IntN(20); {
	case k < 5 && r.index(h)+3 >= r.last:
		r.last += 1 + r.rng.Uint64N(4)
		r.apply(h, r.last)
	case k < 6:
		r.apply(h, r.rng.Uint64N(20))
	case k < 10:
		r.maintain(h)
	case k < 11:
		h.reopen()
	case k < 12:
		h.arm(1 + r.rng.IntN(40))
	case r.index(from) > r.index(h):
		r.send(from, h)
	}
	if h.hasCrashed() {
		h.reopen()
	}
	r.checkDates(h, from)
}

// checkDates compares a few blocks of two replicas. If neither was written after the other replica's index, they are the same.
func (r *replicas) checkDates(a, b *harness) {
	chunks := a.copyset(1).Chunks()
	if len(chunks) == 0 {
		return
	}
	ch := chunks[r.rng.IntN(len(chunks))]
	current := func(h *harness, block uint32) (written uint64, data []byte) {
		all, err := h.copyset(1).History().Instances(ch, block)
		h.fail(err)
		if len(all) == 0 || all[len(all)-1].Version != 0 {
			return 0, nil
		}
		data = make([]byte, layout.BlockSize)
		_, err = h.copyset(1).Read(ch, block*layout.BlockSize, data, nil)
		h.fail(err)
		return all[len(all)-1].Written, data
	}

	for range 8 {
		block := r.rng.Uint32N(2 * extent.LeafBlocks)
		writtenA, dataA := current(a, block)
		writtenB, dataB := current(b, block)
		switch {
		case dataA == nil || dataB == nil || bytes.Equal(dataA, dataB):
		case max(writtenA, writtenB) <= min(r.index(a), r.index(b)):
			r.t.Fatalf("chunk %v block %d differs, with dates %d and %d at %d and %d", ch, block, writtenA, writtenB, r.index(a), r.index(b))
		case layout.CRC(dataA) == layout.CRC(dataB):
			r.twins++
		}
	}
}

// TestDifferenceModel: replicas catch up through differences from any other, across interruptions, crashes and the upgrade
// to formats 5 and 6. None fails with ErrMismatch, each equals the model, and no block is lost.
func TestDifferenceModel(t *testing.T) {
	testenv.Slow(t)
	var sum replicas
	for seed := range testenv.Seeds(t, scaled(40, 3)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := &replicas{t: t, seed: seed, rng: rand.New(rand.NewPCG(seed, 7))}
			for i := range uint64(3) {
				h := newHarness(t, 3*seed+i)
				h.resumes = true
				h.create(1)
				r.all = append(r.all, h)
			}
			for range simScaled(500, 150) {
				r.step()
			}
			for _, h := range r.all {
				h.reopen()
				h.s.DropSuspended(1)
				h.fail(h.checkAll(h.durable))
				if staged := h.s.Space().Incoming; staged != 0 {
					t.Errorf("%d staged bytes remain", staged)
				}
				h.fail(h.s.Close())
			}
			sum.borrowed += r.borrowed
			sum.resumed += r.resumed
			sum.twins += r.twins
			sum.loaded += r.loaded
			sum.overtaken += r.overtaken
		})
	}
	t.Logf("installed: %d with old blocks, %d resumed, %d after a restart, %d merged twice", sum.borrowed, sum.resumed, sum.loaded, sum.overtaken)
	t.Logf("%d blocks differed between replicas in spite of equal checksums", sum.twins)
	if !testenv.Race && os.Getenv("SIM_SEED") == "" && min(sum.borrowed, sum.resumed, sum.loaded, sum.overtaken, sum.twins) == 0 {
		t.Error("a case was not reached")
	}
}

// pair is a leader's and a follower's replica of copyset 1.
type pair struct {
	t                *testing.T
	disk             *testDisk // the follower's
	leader, follower *Copyset
	index            uint64
	size             int64
}

const pairChunk = 4 << 20

// newPair returns two replicas with the same data, of which the follower has a checkpoint.
func newPair(t *testing.T, size int64) *pair {
	p := &pair{t: t, disk: newDisk(t), size: size}
	p.leader = create(t, newDisk(t).open(t), 1)
	p.follower = create(t, p.disk.open(t), 1)
	data := pattern(1, pairChunk)
	for at := int64(0); at < size; at += pairChunk {
		p.write(at, data, p.leader, p.follower)
	}
	mustCommit(t, p.follower.s, p.follower.Freeze(nil))
	return p
}

// write applies an entry to the given replicas.
func (p *pair) write(at int64, data []byte, replicas ...*Copyset) {
	p.index++
	for _, c := range replicas {
		mustWrite(p.t, c, layout.ChunkID{Volume: 1, Index: uint32(at / pairChunk)}, uint32(at%pairChunk), data)
		c.SetApplied(p.index, 1)
	}
}

// send sends a difference of up to about limit bytes, and installs it if it is complete.
func (p *pair) send(limit int64, prepare ...func(*Image)) (sent int64, err error) {
	im, err := p.leader.Image(nil)
	if err != nil {
		return 0, err
	}
	defer im.Close()
	for _, f := range prepare {
		f(im)
	}
	in, err := p.follower.s.ResumeInstaller(1)
	if err != nil {
		return 0, err
	}
	defer in.Suspend()
	if sent, err = difference(im, in, limit); err != nil {
		return sent, err
	}
	_, err = in.Finish()
	return sent, err
}

// catchUp is like send without a limit, and compares the data.
func (p *pair) catchUp(prepare ...func(*Image)) int64 {
	p.t.Helper()
	sent, err := p.send(1<<40, prepare...)
	if err != nil {
		p.t.Fatal(err)
	}
	want := make([]byte, pairChunk)
	for i := range uint32(p.size / pairChunk) {
		ch := layout.ChunkID{Volume: 1, Index: i}
		if _, err := p.leader.Read(ch, 0, want, nil); err != nil {
			p.t.Fatal(err)
		}
		mustRead(p.t, p.follower, ch, 0, want)
	}
	return sent
}

// restart reopens the follower's store, which loses what is not durable.
func (p *pair) restart() {
	err := p.follower.s.Close()
	if err == nil {
		p.follower, err = p.disk.open(p.t).Copyset(1)
	}
	if err != nil {
		p.t.Fatal(err)
	}
}

// TestDifferenceSize: a difference has the changed leaves and at most 0.1 % of the data, and the receiver needs no other space.
func TestDifferenceSize(t *testing.T) {
	const changed, leaf = 8, extent.LeafBlocks * layout.BlockSize
	for _, size := range []int64{4 << 20, 40 << 20, 400 << 20}[:scaled(3, 2)] {
		p := newPair(t, size)
		for i := range int64(changed) {
			p.write(i*size/changed, pattern(2, layout.BlockSize), p.leader)
		}
		mustCommit(t, p.leader.s, p.leader.Freeze(nil))
		used := p.follower.s.Usage().Used
		file := p.follower.s.Space().File

		sent := p.catchUp()
		t.Logf("%d MiB of data: %d bytes beyond the changed leaves", size>>20, sent-changed*leaf)
		if sent > changed*leaf+size/1000 {
			t.Errorf("%d MiB of data: %d bytes were sent for %d changed leaves", size>>20, sent, changed)
		}
		if grown := p.follower.s.Space().File - file; grown > 2*changed*leaf+size/8 || p.follower.s.Usage().Used != used {
			t.Errorf("%d MiB of data: the file has grown by %d bytes; %+v", size>>20, grown, p.follower.s.Usage())
		}
	}
}

// TestResumedCopy: a whole copy that is interrupted ten times, by restarts too, sends its data about once.
func TestResumedCopy(t *testing.T) {
	for _, size := range []int64{16 << 20, 160 << 20}[:scaled(2, 1)] {
		p := newPair(t, 0)
		p.size = size
		for at := int64(0); at < size; at += pairChunk {
			p.write(at, pattern(uint64(at), pairChunk), p.leader)
		}
		total := int64(0)
		for i := range 10 {
			sent, err := p.send(size / 15)
			if !errors.Is(err, io.ErrUnexpectedEOF) {
				t.Fatal(err)
			}
			total += sent
			if i%2 == 1 {
				p.restart()
				p.write(int64(i)*layout.BlockSize, pattern(2, layout.BlockSize), p.leader)
			}
		}
		total += p.catchUp()
		t.Logf("%d MiB of data: sent %.3f times", size>>20, float64(total)/float64(size))
		if total > size*3/2 || size > 100<<20 && total > size*11/10 {
			t.Errorf("%d bytes were sent for %d of data", total, size)
		}
	}
}

// TestEqualChecksumIsSent: a block that was overwritten with other data of the same CRC32C is not omitted.
func TestEqualChecksumIsSent(t *testing.T) {
	p := newPair(t, pairChunk)
	old := pattern(1, pairChunk)[:layout.BlockSize]
	twin := slices.Clone(old)
	const polynomial = 0x105ec76f1 // adding it leaves the remainder unchanged
	binary.LittleEndian.PutUint64(twin, binary.LittleEndian.Uint64(twin)^polynomial)
	if extent.Checksum(twin) != extent.Checksum(old) {
		t.Fatal("the checksums differ")
	}
	p.write(0, twin, p.leader)
	p.catchUp()
	mustRead(t, p.follower, layout.ChunkID{Volume: 1}, 0, twin)
}

// TestDivergedReplicaIsCopied: a replica that lacks what its index promises stays as it is, and then gets all blocks.
func TestDivergedReplicaIsCopied(t *testing.T) {
	p := newPair(t, pairChunk)
	p.write(1<<20, pattern(2, layout.BlockSize), p.follower)
	mustCommit(t, p.follower.s, p.follower.Freeze(nil))
	p.write(0, pattern(3, layout.BlockSize), p.leader)

	if _, err := p.send(1 << 40); !errors.Is(err, ErrMismatch) {
		t.Fatal(err)
	}
	if index, _ := p.follower.Applied(); index != p.index-1 || p.follower.s.Space().Incoming != 0 {
		t.Errorf("after the mismatch: index %d, %+v", index, p.follower.s.Space())
	}
	if sent := p.catchUp(); sent < p.size {
		t.Errorf("only %d bytes were sent", sent)
	}
	p.write(0, pattern(4, layout.BlockSize), p.leader)
	if sent := p.catchUp(); sent > p.size/8 {
		t.Errorf("%d bytes were sent to the replica that is equal again", sent)
	}
}

// TestEarlierTermIsDisregarded: after a salvage, an index of the old log says nothing about the data.
func TestEarlierTermIsDisregarded(t *testing.T) {
	p := newPair(t, pairChunk)
	p.leader.SetApplied(p.index+1, 9)
	if sent := p.catchUp(func(im *Image) { im.RequireTerm(9) }); sent < p.size {
		t.Errorf("only %d bytes were sent", sent)
	}
}

// TestStagingEndsWithCatchUp: a replica that catches up from the log frees what an interrupted image has brought.
func TestStagingEndsWithCatchUp(t *testing.T) {
	p := newPair(t, pairChunk)
	data := pattern(2, pairChunk)
	p.write(0, data, p.leader)
	if _, err := p.send(1 << 20); !errors.Is(err, io.ErrUnexpectedEOF) || p.follower.s.Space().Incoming == 0 {
		t.Fatalf("%v, %+v", err, p.follower.s.Space())
	}
	p.index--
	p.write(0, data, p.follower)
	mustCommit(t, p.follower.s, p.follower.Freeze(nil))
	if staged := p.follower.s.Space().Incoming; staged != 0 {
		t.Errorf("%d staged bytes remain", staged)
	}
}

// TestPlaceholderIsNotResumed: a block that was sent as damaged is sent again after an interruption, because the
// receiver may have got the last good copy meanwhile. The other leaves are not.
func TestPlaceholderIsNotResumed(t *testing.T) {
	const block, leaf = 70, extent.LeafBlocks * layout.BlockSize
	ch := layout.ChunkID{Volume: 1}
	for _, restart := range []bool{false, true} {
		p := newPair(t, pairChunk)
		good := pattern(1, pairChunk)[block*layout.BlockSize:][:layout.BlockSize]
		for at := int64(0); at < pairChunk; at += leaf {
			p.write(at, pattern(2, layout.BlockSize), p.leader)
		}
		spoilBlock(t, p.leader, ch, block)
		spoilBlock(t, p.follower, ch, block)

		var followers []byte // its good copy
		rescue := func(im *Image) { im.OnDamagedBlock(func(DamagedBlock) ([]byte, error) { return followers, nil }) }
		if _, err := p.send(pairChunk/2, rescue); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Fatal(err)
		}
		if err := p.follower.Repair(ch, block*layout.BlockSize, good); err != nil {
			t.Fatal(err)
		}
		followers = good
		mustCommit(t, p.follower.s, p.follower.Freeze(nil))
		if restart {
			p.restart()
		}

		sent, err := p.send(1<<40, rescue)
		if err != nil || sent > pairChunk/2+3*leaf {
			t.Fatalf("%d bytes were sent: %v", sent, err)
		}
		mustRead(t, p.follower, ch, block*layout.BlockSize, good)
	}
}

// spoilBlock overwrites a block in the data file.
func spoilBlock(t *testing.T, c *Copyset, ch layout.ChunkID, block uint32) {
	t.Helper()
	var at [1]extent.Entry
	slot, err := c.content.Lookup(ch, block, at[:])
	if err != nil {
		t.Fatal(err)
	}
	defer c.content.Unpin(slot)
	if err := c.s.file.Write(at[0].Addr, make([]byte, layout.BlockSize)); err != nil {
		t.Fatal(err)
	}
}
