package scenario

import (
	"bytes"
	"context"
	"os"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

// The volumes of these tests have 16 chunks, each with one pattern. Their content is a string with a character for each chunk: the
// name of the pattern, "0" for zeroes, "?" for a MEDIUM ERROR, or "!" for anything else.
const (
	// A worker copies up to fillChunk bytes at a time. Only the first fillData bytes of each chunk are used.
	fillChunk, fillData = 2 * mib, 256 << 10
	// backedUp is the content of the volume db and of its backup.
	backedUp = "aaaaaaaaaaaa0000"
	// slowPass makes the copy in the background take 4 s for each chunk. Fetches have no limit.
	slowPass = "worker.bandwidth-bytes=65536"
)

// fillRack is a rack with the repository r, which has a backup of the volume db.
type fillRack struct{ *rack }

func newFillRack(t *testing.T, settings ...string) *fillRack {
	r := &fillRack{newRack(t, append([]string{"small open", quickDown, slowPass}, settings...)...)}
	r.backUp()
	return r
}

func (r *fillRack) backUp() {
	r.t.Helper()
	r.create("db")
	r.set("db", backedUp)
	r.run("repository add r $DIR/r --key-file $DIR/key")
	r.run("backup create db --wait")
}

func (r *fillRack) create(name string, flags ...string) {
	r.t.Helper()
	r.script.Must("wait ashlar volume create %s --size %d --chunk-size %d %s", name, len(backedUp)*fillChunk, fillChunk, strings.Join(flags, " "))
}

// set writes the chunks of a content that have a letter, and logs out.
func (r *fillRack) set(volume, content string) {
	r.t.Helper()
	for i, name := range content {
		if name >= 'a' {
			r.script.Must("write %s %c %d %d", volume, name, i*fillChunk, fillData)
		}
	}
	r.script.Must("logout %s", volume)
}

// read reads a range, and gives up after a time.
func (r *fillRack) read(volume string, offset, length int, limit time.Duration) ([]byte, error) {
	r.t.Helper()
	h, err := r.script.Host(volume)
	must(r.t, err)
	ctx, cancel := context.WithTimeout(r.t.Context(), limit)
	defer cancel()
	data := make([]byte, length)
	return data, h.DoContext(ctx, func(ctx context.Context, s *initiator.Session) error {
		return s.Read(ctx, uint64(offset/512), 512, data)
	})
}

// content reads the first chunks of a volume, and logs out.
func (r *fillRack) content(volume string, chunks int) string {
	r.t.Helper()
	out := bytes.Repeat([]byte{'!'}, chunks)
	for i := range out {
		data, err := r.read(volume, i*fillChunk, fillData, time.Minute)
		if refusedWith(err, 3, 0x11, 0) {
			out[i] = '?'
			continue
		}
		must(r.t, err)
		for _, name := range []string{"zero", "a", "b", "w"} {
			if bytes.Equal(data[:512], transcript.Pattern(name, int64(i*fillChunk), 512)) && bytes.Equal(data, transcript.Pattern(name, int64(i*fillChunk), fillData)) {
				out[i] = strings.Replace(name, "zero", "0", 1)[0]
			}
		}
	}
	r.script.Must("logout %s", volume)
	return string(out)
}

func (r *fillRack) has(volume, want string) {
	r.t.Helper()
	if got := r.content(volume, len(want)); got != want {
		r.t.Fatalf("volume %s has %s, want %s", volume, got, want)
	}
}

func (r *fillRack) awaitFill(volume string, state metav1.FillState) {
	r.t.Helper()
	r.await("the fill of "+volume+" is "+state.String(), func() bool { return r.shown(volume).GetFill().GetState() == state })
}

// ends waits until a volume's fill has ended, and then checks its content.
func (r *fillRack) ends(volume, want string) {
	r.t.Helper()
	r.run("volume fill %s --wait", volume)
	if v := r.shown(volume); v.GetFill() != nil || v.GetWork() != nil {
		r.t.Fatalf("volume %s is still busy: %v", volume, v)
	}
	r.has(volume, want)
}

// hideRepository makes the repository vanish like a share that is not mounted, and returns the function that brings it back.
func (r *fillRack) hideRepository() (back func()) {
	dir := r.script.Dir + "/r"
	must(r.t, os.Rename(dir, dir+".away"))
	return func() { must(r.t, os.Rename(dir+".away", dir)) }
}

// restoreMetadata replaces the metadata with a backup, and waits until a volume can be used.
func (r *fillRack) restoreMetadata(file, volume string) {
	r.t.Helper()
	r.loseMetadata(file)
	r.awaitBack(volume)
	r.try("volume accept --all")
}
