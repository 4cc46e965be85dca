package repository_test

// This file is a reader that follows docs/reference/backup-format.md, and uses nothing of the package but a repository
// that it has written. If it fails, either the format has changed or that page is wrong.

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/ashlar-storage/ashlar/internal/repository"
)

func TestReaderFromReference(t *testing.T) {
	fresh := t.TempDir()
	repository.WriteSample(t, fresh)
	for _, dir := range []string{"testdata/format-1", fresh} {
		r := &reader{objects: os.DirFS(dir + "/repository"), zstd: ok(zstd.NewReader(nil, zstd.WithDecoderConcurrency(1)))}
		r.open(string(ok(os.ReadFile(dir + "/key"))))
		got, want := map[string]string{}, map[string]string{}
		for _, name := range ok(fs.Glob(r.objects, "*/*/backup/*")) {
			if !r.deleted(path.Dir(path.Dir(name)), path.Base(name)) {
				got[name] = r.digest(name)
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
	require(config["format"] == 1.0 && config["key_check"] == check && config["checksum"] == hex.EncodeToString(sum[:4]), "ashlar.json")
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

// digest restores a backup into the digest that backups.json has.
func (r *reader) digest(name string) string {
	var manifest struct {
		Size   int64
		Slices []struct {
			Slice       int64
			Index       string
			Size, Split int
		}
	}
	r.readJSON(name, &manifest)
	image := sha256.New()
	ok(fmt.Fprintln(image, manifest.Size))
	for _, slice := range manifest.Slices {
		index := r.object(slice.Index)
		var head struct {
			Slice int64
			Packs []packEntry
		}
		parse(r.compressed(slice.Index, index, 48, slice.Split), &head)
		require(len(index) == slice.Size && head.Slice == slice.Slice, "the size and the slice of an index")
		for entry := range slices.Chunk(r.compressed(slice.Index, index, slice.Split, slice.Size), 60) {
			r.extent(image, slice.Slice<<32, entry, head.Packs)
		}
	}
	return hex.EncodeToString(image.Sum(nil))
}

type packEntry struct {
	Name string
	Size int
	Salt []byte
}

func (r *reader) extent(image io.Writer, sliceOffset int64, entry []byte, packs []packEntry) {
	var e struct {
		Number, Pack, Offset, Length uint32
		Mask                         uint64
		CRC                          uint32
		Hash                         [32]byte
	}
	ok(binary.Decode(entry, binary.LittleEndian, &e))
	var offsets []int64
	for b := range int64(64) {
		if e.Mask>>b&1 == 1 {
			offsets = append(offsets, sliceOffset+int64(e.Number)<<18+b<<12)
		}
	}
	p := packs[e.Pack]
	pack := r.object(p.Name)
	require(len(pack) == p.Size && bytes.Equal(pack[24:48], p.Salt), "the size and the salt of a pack")
	stored := r.record(p.Name, p.Salt, pack, int(e.Offset), int(e.Offset+e.Length))
	if len(stored) < 4096*len(offsets) {
		stored = ok(r.zstd.DecodeAll(stored, nil))
	}
	var crcs []byte
	table := crc32.MakeTable(crc32.Castagnoli)
	for i, offset := range offsets {
		block := stored[i*4096 : (i+1)*4096]
		crcs = binary.LittleEndian.AppendUint32(crcs, crc32.Checksum(block, table))
		ok(fmt.Fprintf(image, "%d %x\n", offset, block))
	}
	require(crc32.Checksum(crcs, table) == e.CRC && sha256.Sum256(slices.Concat(entry[16:24], stored)) == e.Hash, "the checksums of an extent")
}
