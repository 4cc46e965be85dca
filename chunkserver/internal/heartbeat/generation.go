package heartbeat

import (
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/smallfile"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// generation exposes a directory that is an old copy. It increases on the first metaserver response after startup, and
// then every generationEvery. The metaserver remembers the highest generation reported and treats a lower one as a
// copy. This works even if nothing was written since the copy was made, in which case the two are equal and the process
// that kept running wins. Writes are detected by origin.
//
// The small file GENERATION (magic "ashlargn", version 1) holds the number in 8 bytes, little endian.
type generation struct {
	file   smallfile.File
	number atomic.Uint64
	raised atomic.Pointer[time.Time]
}

const (
	// generationEvery is the interval between increments.
	generationEvery = time.Minute
	// generationFirst is the generation of a directory without the file.
	generationFirst = 1
)

func (g *generation) open(fs vfs.FS, dir string) error {
	g.file = smallfile.File{FS: fs, Dir: dir, Name: "GENERATION", Magic: "ashlargn", Version: 1}
	n, err := readNumber(&g.file, generationFirst)
	g.number.Store(n)
	return err
}

// Generation returns the directory's durable generation.
func (i *Identity) Generation() uint64 { return i.generation.number.Load() }

// due reports whether it is time to increment the generation.
func (g *generation) due() bool {
	at := g.raised.Load()
	return at == nil || time.Since(*at) >= generationEvery
}

// increment durably increments the generation if that is due or now is set. Only one goroutine may call it.
func (g *generation) increment(now bool) error {
	if !now && !g.due() {
		return nil
	}
	next := g.number.Load() + 1
	if err := storeNumber(&g.file, "generation", next); err != nil {
		return err
	}
	g.number.Store(next)
	g.raised.Store(new(time.Now()))
	return nil
}
