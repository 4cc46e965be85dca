package main

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
)

// textBytes is the size of the generator's text. It is far larger than the window of a compressor.
const textBytes = 32 * mib

// generator makes pieces of 1 MiB. Even ones are random, and odd ones are text.
type generator struct{ text []byte }

func newGenerator() *generator {
	rng := rand.New(rand.NewPCG(1, 2))
	words := make([][]byte, 4096)
	for i := range words {
		for range 2 + rng.IntN(9) {
			words[i] = append(words[i], byte('a'+rng.IntN(26)))
		}
	}
	g := &generator{}
	zipf := rand.NewZipf(rng, 1.2, 1, uint64(len(words)-1))
	for len(g.text) < textBytes {
		g.text = append(append(g.text, words[zipf.Uint64()]...), ' ')
	}
	return g
}

// piece fills p, which has 1 MiB, with piece number n.
func (g *generator) piece(p []byte, n int) {
	if n%2 == 0 {
		var seed [32]byte
		binary.LittleEndian.PutUint64(seed[:], uint64(n))
		_, _ = rand.NewChaCha8(seed).Read(p) // it never fails
		return
	}
	copy(p, g.text[n/2*mib%textBytes:])
	for at := 0; at < len(p); at += 4096 { // defeats deduplication
		binary.LittleEndian.PutUint64(p[at:], uint64(n*mib+at))
	}
}

// image writes the first pieces to a new file, and returns its path.
func (b *bench) image(pieces int) (string, error) {
	f, err := os.Create(filepath.Join(b.dir, "image.raw"))
	if err != nil {
		return "", err
	}
	p := make([]byte, mib)
	for n := 0; n < pieces && err == nil; n++ {
		b.data.piece(p, n)
		_, err = f.Write(p)
	}
	return f.Name(), errors.Join(err, f.Sync(), f.Close())
}

// consume checks that a file has exactly the first pieces, and removes it.
func (b *bench) consume(path string, pieces int) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	got, want := make([]byte, mib), make([]byte, mib)
	for n := range pieces {
		if _, err := io.ReadFull(f, got); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		b.data.piece(want, n)
		if !bytes.Equal(got, want) {
			return fmt.Errorf("%s has wrong data in MiB %d", path, n)
		}
	}
	if n, _ := f.Read(got); n > 0 {
		return fmt.Errorf("%s is too long", path)
	}
	return os.Remove(path)
}
