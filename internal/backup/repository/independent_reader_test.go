package repository_test

// This file is a reader that follows docs/reference/backup-format.md, and uses nothing of the package but a repository
// that it has written. If it fails, either the format has changed or that page is wrong.

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"math/bits"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/ashlar-storage/ashlar/internal/backup/repository"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

func TestReaderFromReference(t *testing.T) {
	testenv.Slow(t)
	fresh := t.TempDir()
	repository.WriteSample(t, fresh)
	for _, dir := range []string{"testdata/format-1", "testdata/format-2", fresh} {
		r := &reader{objects: os.DirFS(dir + "/repository"), zstd: ok(zstd.NewReader(nil, zstd.WithDecoderConcurrency(1)))}
		r.open(string(ok(os.ReadFile(dir + "/key"))))
		got, want := map[string]string{}, map[string]string{}
		for _, name := range ok(fs.Glob(r.objects, "*/*/backup/*")) {
			original := strings.TrimSuffix(name, ".copy")
			if !r.deleted(path.Dir(path.Dir(name)), path.Base(original)) {
				got[original] = r.digest(name) // from the copy, if there is one
			}
		}
		parse(ok(os.ReadFile(dir+"/backups.json")), &want)
		if len(want) == 0 || !maps.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", dir, got, want)
		}
	}
}

func ok[T any](value T, err error) T {
	require(err == nil, fmt.Sprint(err))
	return value
}

func require(condition bool, what string) {
	if !condition {
		panic("the repository differs from its reference: " + what)
	}
}

func parse(text []byte, into any) { ok(0, json.Unmarshal(text, into)) }

type reader struct {
	objects fs.FS
	zstd    *zstd.Decoder
	key     []byte
	id      string
}

func (r *reader) hkdf(salt []byte, info string) []byte {
	return ok(hkdf.Key(sha256.New, r.key, salt, info, 32))
}

func (r *reader) open(keyFile string) {
	for line := range strings.Lines(keyFile) {
		if groups, found := strings.CutPrefix(strings.TrimSpace(line), "ashlar-key-1"); found {
			raw := ok(hex.DecodeString(strings.ReplaceAll(groups, "-", "")))
			sum := sha256.Sum256(raw[:32])
			require(bytes.Equal(raw[32:], sum[:4]), "the ninth group of the key")
			r.key = raw[:32]
		}
	}
	var config map[string]any
	parse(ok(fs.ReadFile(r.objects, "ashlar.json")), &config)
	r.id = config["id"].(string)
	check := hex.EncodeToString(r.hkdf(ok(hex.DecodeString(r.id)), "ashlar key check"))
	sum := sha256.Sum256([]byte(r.id + check))
	require(config["format"].(float64) <= 2 && config["key_check"] == check && config["checksum"] == hex.EncodeToString(sum[:4]), "ashlar.json")
}

func (r *reader) object(name string) []byte {
	object := ok(fs.ReadFile(r.objects, name))
	require(string(object[:8]) == "ASHLAR\x00\x01" && hex.EncodeToString(object[8:24]) == r.id, "the header")
	return object
}

func (r *reader) record(name string, salt, object []byte, from, to int) []byte {
	gcm := ok(cipher.NewGCM(ok(aes.NewCipher(r.hkdf(salt, "ashlar object 1 "+r.id+" "+name)))))
	nonce := make([]byte, 12)
	binary.LittleEndian.PutUint64(nonce, uint64(from))
	return ok(gcm.Open(nil, nonce, object[from:to], nil))
}

func (r *reader) compressed(name string, object []byte, from, to int) []byte {
	plain := r.record(name, object[24:48], object, from, to)
	content := ok(r.zstd.DecodeAll(plain[4:], nil))
	require(len(content) == int(binary.LittleEndian.Uint32(plain)), "the length of a compressed record")
	return content
}

func (r *reader) readJSON(name string, into any) {
	object := r.object(name)
	parse(r.compressed(name, object, 48, len(object)), into)
}

func (r *reader) deleted(family, id string) bool {
	for _, name := range ok(fs.Glob(r.objects, family+"/state/pruned/*")) {
		var record struct {
			Before string
			Keep   []string
		}
		r.readJSON(name, &record)
		if id < record.Before && !slices.Contains(record.Keep, id) {
			return true
		}
	}
	_, err := fs.Stat(r.objects, family+"/state/deleted/"+id)
	return err == nil
}

type indexEntry struct {
	Index             string
	Size, Split, Head int
}

type packEntry struct {
	Name         string
	Size, Hashes int
	Salt         []byte
}

// source is where a block is: in a record, which has the blocks in Mask.
type source struct {
	pack                packEntry
	Offset, Length, CRC uint32
	Mask                uint64
	hash                []byte
}

// digest restores a backup into the digest that backups.json has.
func (r *reader) digest(name string) string {
	var manifest struct {
		Size   int64
		Slices []struct {
			Slice int64
			indexEntry
		}
	}
	r.readJSON(name, &manifest)
	image := sha256.New()
	ok(fmt.Fprintln(image, manifest.Size))
	for _, slice := range manifest.Slices {
		blocks := map[int]*source{}
		r.index(slice.indexEntry, slice.Slice, true, blocks)
		for _, n := range slices.Sorted(maps.Keys(blocks)) {
			ok(fmt.Fprintf(image, "%d %x\n", slice.Slice<<32+int64(n)<<12, r.block(blocks[n], n%64)))
		}
	}
	return hex.EncodeToString(image.Sum(nil))
}

// index applies an index to the blocks of a slice.
func (r *reader) index(e indexEntry, slice int64, newest bool, blocks map[int]*source) {
	if _, err := fs.Stat(r.objects, e.Index+".copy"); err == nil {
		e.Index += ".copy"
	}
	object := r.object(e.Index)
	var head struct {
		Slice int64
		Packs []packEntry
		Older []indexEntry
	}
	parse(r.compressed(e.Index, object, 48, e.Split+e.Head), &head)
	require(len(object) == e.Size && head.Slice == slice, "the size and the slice of an index")
	for _, older := range head.Older {
		if newest {
			r.index(older, slice, false, blocks)
		}
	}
	entries := bytes.NewBuffer(r.compressed(e.Index, object, e.Split+e.Head, e.Size))
	if e.Head != 0 {
		applyFormat2(entries, head.Packs, blocks)
	}
	for entries.Len() > 0 {
		var entry struct {
			Number, Pack, Offset, Length uint32
			Mask                         uint64
			CRC                          uint32
			Hash                         [32]byte
		}
		ok(0, binary.Read(entries, binary.LittleEndian, &entry))
		set(blocks, int(entry.Number), entry.Mask, &source{head.Packs[entry.Pack], entry.Offset, entry.Length, entry.CRC, entry.Mask, entry.Hash[:]})
	}
}

// set gives some blocks of an extent a source, or makes them zeroes.
func set(blocks map[int]*source, extent int, mask uint64, s *source) {
	for b := range 64 {
		if mask>>b&1 == 1 && s != nil {
			blocks[extent*64+b] = s
		} else if mask>>b&1 == 1 {
			delete(blocks, extent*64+b)
		}
	}
}

func applyFormat2(entries *bytes.Buffer, packs []packEntry, blocks map[int]*source) {
	number := func() uint32 { return uint32(ok(binary.ReadUvarint(entries))) }
	mask := func() uint64 {
		switch first := ok(entries.ReadByte()); first {
		case 64:
			return 0
		case 65:
			return 1<<64 - 1
		case 66:
			return binary.LittleEndian.Uint64(entries.Next(8))
		default:
			return 1 << first
		}
	}
	piece := func(extent int) *source {
		s := &source{pack: packs[number()], Offset: number(), Length: number(), Mask: mask()}
		set(blocks, extent, s.Mask&^mask(), s)
		s.CRC = binary.LittleEndian.Uint32(entries.Next(4))
		return s
	}
	for extent := 0; entries.Len() > 0; extent++ {
		extent += int(number())
		count := ok(entries.ReadByte())
		if count == 255 {
			set(blocks, extent, 1<<64-1, nil)
			s := piece(extent)
			s.hash = entries.Next(32)
			continue
		}
		for range count {
			piece(extent)
		}
		set(blocks, extent, mask(), nil)
	}
}

// block returns block b of an extent from its record.
func (r *reader) block(s *source, b int) []byte {
	pack := r.object(s.pack.Name)
	require(len(pack) == s.pack.Size && bytes.Equal(pack[24:48], s.pack.Salt), "the size and the salt of a pack")
	stored := r.record(s.pack.Name, s.pack.Salt, pack, int(s.Offset), int(s.Offset+s.Length))
	if len(stored) < 4096*bits.OnesCount64(s.Mask) {
		stored = ok(r.zstd.DecodeAll(stored, nil))
	}
	var crcs []byte
	table := crc32.MakeTable(crc32.Castagnoli)
	for block := range slices.Chunk(stored, 4096) {
		crcs = binary.LittleEndian.AppendUint32(crcs, crc32.Checksum(block, table))
	}
	hash := sha256.Sum256(append(binary.LittleEndian.AppendUint64(nil, s.Mask), stored...))
	require(crc32.Checksum(crcs, table) == s.CRC && (s.hash == nil || bytes.Equal(s.hash, hash[:])), "the checksums of a record")
	position := bits.OnesCount64(s.Mask & (1<<b - 1))
	block := stored[4096*position:][:4096]
	if s.pack.Hashes != 0 {
		mac := hmac.New(sha256.New, r.hkdf(ok(hex.DecodeString(r.id)), "ashlar block hash"))
		mac.Write(block)
		require(bytes.Equal(r.hashes(s, pack)[16*position:][:16], mac.Sum(nil)[:16]), "the hash of a block")
	}
	return block
}

// hashes returns those of a record's blocks.
func (r *reader) hashes(s *source, pack []byte) []byte {
	table := r.record(s.pack.Name, s.pack.Salt, pack, s.pack.Hashes, len(pack))
	for binary.LittleEndian.Uint32(table) != s.Offset {
		table = table[7+16*int(table[6]):]
	}
	return table[7:]
}
