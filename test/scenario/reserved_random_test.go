package scenario

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
)

// drawnVolume is a volume of TestRandomSpace, with the piece that each position has. 0 stands for zeroes.
type drawnVolume struct {
	name     string
	client   *load.Client
	reserved bool
	pieces   []uint32
}

// drawnSnapshot is a snapshot with its content.
type drawnSnapshot struct {
	name   string
	pieces []uint32
}

// spaceRun draws the operations of one seed.
type spaceRun struct {
	*rack
	rng       *rand.Rand
	volumes   []*drawnVolume
	snapshots []drawnSnapshot
	// last numbers the pieces and the names.
	last uint32
}

// TestRandomSpace draws uneven disks, thin and reserved volumes, snapshots, clones and resizes, fills the pool, and loses a
// machine. No write to a reserved volume is refused, and every acknowledged write is kept. SIM_SEED selects the seeds.
func TestRandomSpace(t *testing.T) {
	long(t)
	first, _ := strconv.ParseUint(os.Getenv("SIM_SEED"), 10, 64)
	for seed := first; seed < first+3; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			scenario(t, func(t *testing.T) { runSpace(t, seed) })
		})
	}
}

func runSpace(t *testing.T, seed uint64) {
	r := &spaceRun{rack: newRack(t, noDisks, "metaserver.recover-after=10s"), rng: rand.New(rand.NewPCG(seed, 0))}
	for i := range 3 + r.rng.IntN(3) {
		r.addDisk(fmt.Sprint("zone-", i+1), withCapacity(32+r.rng.Int64N(24)))
	}
	r.healthy()
	r.create(true)
	r.steps(12)

	bulk := r.crowd()
	r.steps(6)
	r.writeReserved()

	r.Chunkservers[r.rng.IntN(len(r.Chunkservers))].Kill()
	for range 3 { // before, during and after the rebuild
		bulk.write(64)
		r.steps(2)
		r.writeReserved()
		time.Sleep(8 * time.Second)
	}
	bulk.verify()
	for _, v := range r.volumes {
		r.verify(v)
	}
}

// allowed runs a command, and reports whether it has succeeded. Only a lack of space may refuse it.
func (r *spaceRun) allowed(format string, args ...any) bool {
	r.t.Helper()
	result := r.try(fmt.Sprintf(format, args...))
	full := strings.Contains(result.Stderr, " lacks ") || strings.Contains(result.Stderr, "no copyset of pool") ||
		strings.Contains(result.Stderr, "After a first snapshot")
	if result.Err != nil && !full {
		r.t.Fatalf("%s:\n%s", fmt.Sprintf(format, args...), result.Output)
	}
	return result.Err == nil
}

func (r *spaceRun) newName(kind string) string {
	r.last++
	return fmt.Sprint(kind, r.last)
}

func (r *spaceRun) create(reserve bool) {
	name, size := r.newName("volume"), 2+r.rng.IntN(5)
	if r.allowed("volume create %s --size %dMiB --reserve=%t%s", name, size, reserve, smallChunks) {
		r.volumes = append(r.volumes, &drawnVolume{name, r.export(name), reserve, make([]uint32, size*piecesPerMiB)})
	}
}

// steps draws n operations, each of which a write precedes.
func (r *spaceRun) steps(n int) {
	for range n {
		v := r.volumes[r.rng.IntN(len(r.volumes))]
		from := r.rng.IntN(len(v.pieces))
		r.write(v, from, from+1+r.rng.IntN(len(v.pieces)-from))
		reserve := r.rng.IntN(3) > 0
		switch kind := r.rng.IntN(8); {
		case kind == 0:
			r.create(reserve)
		case kind <= 2:
			if name := r.newName("s"); r.allowed("volume snapshot create %s --name %s", v.name, name) {
				r.snapshots = append(r.snapshots, drawnSnapshot{v.name + "@" + name, append([]uint32{}, v.pieces...)})
			}
		case kind == 3 && len(r.snapshots) > 0:
			s, name := r.snapshots[r.rng.IntN(len(r.snapshots))], r.newName("clone")
			if r.allowed("volume clone %s %s --reserve=%t", s.name, name, reserve) {
				r.volumes = append(r.volumes, &drawnVolume{name, r.export(name), reserve, append([]uint32{}, s.pieces...)})
			}
		case kind == 4 && len(r.snapshots) > 0:
			i := r.rng.IntN(len(r.snapshots))
			r.run("volume snapshot delete %s", r.snapshots[i].name)
			r.snapshots = append(r.snapshots[:i], r.snapshots[i+1:]...)
		case kind == 5:
			if r.allowed("volume resize %s --size %dMiB --yes", v.name, len(v.pieces)/piecesPerMiB+2) {
				v.pieces = append(v.pieces, make([]uint32, 2*piecesPerMiB)...)
			}
		case kind == 6:
			(&filler{t: r.t, client: v.client}).unmap(1)
			clear(v.pieces[:piecesPerMiB])
		case r.allowed("volume set %s --reserve=%t", v.name, reserve):
			v.reserved = reserve
		}
	}
}

// write writes new pieces to a range of positions. A thin volume stops at the first refusal.
func (r *spaceRun) write(v *drawnVolume, from, to int) {
	for position := from; position < to; position++ {
		r.last++
		if !put(r.t, v.client, uint32(position), r.last) {
			if v.reserved {
				r.t.Fatalf("a write to the reserved volume %s was refused:\n%s", v.name, r.run("chunkserver list"))
			}
			return
		}
		v.pieces[position] = r.last
	}
}

func (r *spaceRun) writeReserved() {
	for _, v := range r.volumes {
		if v.reserved {
			r.write(v, 0, len(v.pieces))
		}
	}
}

func (r *spaceRun) verify(v *drawnVolume) {
	for position, n := range v.pieces {
		want := make([]byte, pieceLen)
		if n != 0 {
			want = piece(n)
		}
		expectPiece(r.t, v.client, uint32(position), want)
	}
}
