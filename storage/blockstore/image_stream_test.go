package blockstore

import (
	"io"
	"math/rand/v2"
)

// chopper hands a stream on in pieces of random length.
type chopper struct {
	w   io.Writer
	rng *rand.Rand
}

func (c chopper) Write(p []byte) (int, error) {
	total := len(p)
	for len(p) > 0 {
		n := min(len(p), 1+c.rng.IntN(1<<(1+c.rng.IntN(19))))
		if _, err := c.w.Write(p[:n]); err != nil {
			return 0, err
		}
		p = p[n:]
	}
	return total, nil
}

// imageReader reads an image's stream.
func imageReader(im *Image) io.Reader {
	var rest, frame []byte
	return readerFunc(func(p []byte) (int, error) {
		if len(rest) == 0 {
			var err error
			if frame, err = im.Next(frame); err != nil {
				return 0, err
			}
			rest = frame
		}
		n := copy(p, rest)
		rest = rest[n:]
		return n, nil
	})
}

type readerFunc func(p []byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }
