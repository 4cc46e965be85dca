package repository

import (
	"bytes"
	"testing"
)

func FuzzKey(f *testing.F) {
	f.Add(testKey.FileText())
	f.Fuzz(func(t *testing.T, text []byte) {
		if key, err := ParseKey(text); err == nil && must(ParseKey(key.FileText())) != key {
			t.Fatal("the key changes in a round trip")
		}
	})
}

func FuzzConfig(f *testing.F) {
	f.Add(newSite(f).mem.Object(configName))
	f.Fuzz(func(t *testing.T, text []byte) {
		if c, err := parseConfig(text); err == nil && must(parseConfig(mustJSON(c))) != c {
			t.Fatal("the config changes in a round trip")
		}
	})
}

func FuzzPruneRecord(f *testing.F) {
	f.Add([]byte(`{"before":"3","keep":["1","2"]}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		if p, err := parsePruneRecord("name", text); err == nil && (!p.includes(p) || p.deletes(p.Before)) {
			t.Fatalf("%+v contradicts itself", p)
		}
	})
}

func FuzzManifest(f *testing.F) {
	s := newSite(f)
	_, refs := s.chain(2)
	f.Add(must(s.getObject(f.Context(), refs[1].manifestName(), manifestMax)))
	f.Fuzz(func(t *testing.T, text []byte) {
		m, err := parseManifest(refs[1], text)
		if err != nil {
			return
		}
		for _, ref := range m.Slices {
			if found, _ := m.slice(ref.Slice); found != ref || extentOffset(ref.Slice, 0) >= m.Size {
				t.Fatalf("slice %d is misplaced", ref.Slice)
			}
		}
	})
}

// FuzzIndex checks that whatever passes as an index can be downloaded within the buffers.
func FuzzIndex(f *testing.F) {
	s := newSite(f)
	_, refs := s.chain(2)
	m := must(s.manifest(f.Context(), refs[1]))
	packs, entries := must(s.readIndex(f.Context(), m, 0)).encodeFormat1()
	f.Add(mustJSON(indexHead{Packs: packs}), entries)
	f.Fuzz(func(t *testing.T, head, entries []byte) {
		ref := m.Slices[0]
		parsed, err := parseIndexHead(ref.indexRef, 0, head)
		if err != nil {
			return
		}
		x := new(index)
		if _, err := x.apply(&indexObject{indexHead: parsed, ref: ref.indexRef, entries: entries}); err != nil || x.checkSize(ref, m.Size) != nil {
			return
		}
		share := must(s.pool.reserve(t.Context(), false))
		defer share.release()
		if _, err := s.copyIntact(t.Context(), share, 0, x.extents(), newVolume(m.Size).Write, nil); err != nil {
			t.Fatal(err)
		}
	})
}

// FuzzRecord encrypts its input, so that it reaches the decompressor.
func FuzzRecord(f *testing.F) {
	s := newSite(f)
	c := s.cipher("name", make([]byte, saltSize))
	frame := s.pool.encoder.EncodeAll(bytes.Repeat([]byte("ab"), blockSize/2), nil)
	f.Add(frame)
	f.Add(append([]byte{0, 16, 0, 0}, frame...))
	f.Fuzz(func(t *testing.T, plain []byte) {
		if content, err := s.openCompressed(c, c.seal(nil, plain), 0, blockSize); err == nil && len(content) > blockSize {
			t.Fatalf("%d bytes exceed the limit", len(content))
		}
		record := c.seal(nil, plain)
		buffer := make([]byte, 2*blockSize)
		_ = s.decode(c, &extent{fingerprint: fingerprint{blocks: 1}, length: len(record)}, record, buffer[:0:blockSize+decodeSlack])
		if rest := buffer[blockSize+decodeSlack:]; !bytes.Equal(rest, zeroBlock[:len(rest)]) {
			t.Fatal("the decompressor wrote beyond its buffer")
		}
	})
}
