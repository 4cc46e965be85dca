package repository

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
)

// An object is a header and one or more records. A record is encrypted by itself, with its offset as the nonce.
const (
	magic      = "ASHLAR\x00\x01" // the last byte is the version
	idSize     = 16
	saltSize   = 24
	headerSize = 8 + idSize + saltSize
	tagSize    = 16
	zstdMagic  = "\x28\xb5\x2f\xfd"
)

const (
	// headSize is the size of the first read of a manifest, a prune record or a document. Most need no second one.
	headSize = 256 << 10
	// objectMemory is shared by the reads of larger ones in a process. One that needs more is read alone.
	objectMemory = 64 << 20
)

// damageError names an object that is missing, is unreadable or fails a check. It is ErrDamaged.
type damageError struct {
	name, reason        string
	missing, unreadable bool
}

func (e *damageError) Error() string { return fmt.Sprintf("%v %s: %s", ErrDamaged, e.name, e.reason) }

func (e *damageError) Unwrap() error { return ErrDamaged }

func damaged(name, reason string) error { return &damageError{name: name, reason: reason} }

func isMissing(err error) bool {
	d, ok := errors.AsType[*damageError](err)
	return ok && d.missing
}

type objectCipher struct {
	name string
	aead cipher.AEAD
}

func (r *Repository) cipher(name string, salt []byte) objectCipher {
	block, err := aes.NewCipher(r.derive(salt, "ashlar object 1 "+r.ID()+" "+name))
	if err != nil {
		panic(err) // the key size is constant
	}
	aead, err := cipher.NewGCM(block)
	if err != nil {
		panic(err)
	}
	return objectCipher{name, aead}
}

func (r *Repository) appendHeader(dst, salt []byte) []byte {
	return append(append(append(dst, magic...), r.id[:]...), salt...)
}

// openHeader checks the header at the start of object.
func (r *Repository) openHeader(name string, object []byte) (objectCipher, error) {
	if len(object) < headerSize || !bytes.HasPrefix(object, r.appendHeader(nil, nil)) {
		return objectCipher{}, damaged(name, "it does not have the header of this repository")
	}
	return r.cipher(name, object[headerSize-saltSize:headerSize]), nil
}

func nonce(offset int) []byte {
	return binary.LittleEndian.AppendUint64(make([]byte, 0, 12), uint64(offset))[:12]
}

// seal appends a record to the object, which starts with its header.
func (c objectCipher) seal(object, plain []byte) []byte {
	return c.aead.Seal(object, nonce(len(object)), plain, nil)
}

// open appends the content of the record from offset to dst, which may be record[:0].
func (c objectCipher) open(dst, record []byte, offset int) ([]byte, error) {
	plain, err := c.aead.Open(dst, nonce(offset), record, nil)
	if err != nil {
		return nil, c.notAuthentic(offset)
	}
	return plain, nil
}

func (c objectCipher) notAuthentic(offset int) error {
	return damaged(c.name, fmt.Sprintf("the data at offset %d fails authentication", offset))
}

// peekSize returns the length of the content of a compressed record, given its start. Without the key, nobody can make
// a record for a new name that passes this check. The length is not authenticated, so it may only bound a read.
func (c objectCipher) peekSize(record []byte, offset int) (size int64, ok bool) {
	const sizeAndMagic = 4 + len(zstdMagic)
	if len(record) < sizeAndMagic {
		return 0, false
	}
	plain := c.aead.Seal(nil, nonce(offset), record[:sizeAndMagic], nil) // GCM encrypts and decrypts with the same key stream
	return int64(binary.LittleEndian.Uint32(plain)), string(plain[4:sizeAndMagic]) == zstdMagic
}

// sealCompressed appends a record that has the length of the content and a zstd frame.
func (r *Repository) sealCompressed(c objectCipher, object, content []byte) []byte {
	return c.seal(object, r.pool.encoder.EncodeAll(content, binary.LittleEndian.AppendUint32(nil, uint32(len(content)))))
}

// openCompressed is the inverse of sealCompressed. It overwrites record.
func (r *Repository) openCompressed(c objectCipher, record []byte, offset, limit int) ([]byte, error) {
	plain, err := c.open(record[:0], record, offset)
	if err != nil {
		return nil, err
	}
	if len(plain) < 4 || int64(binary.LittleEndian.Uint32(plain)) > int64(limit) {
		return nil, damaged(c.name, "a record has an invalid length")
	}
	size := int(binary.LittleEndian.Uint32(plain))
	content, err := r.pool.decoder.DecodeAll(plain[4:], make([]byte, 0, size+decodeSlack))
	if err != nil || len(content) != size {
		return nil, damaged(c.name, "a record cannot be decompressed")
	}
	return content, nil
}

// sealObject returns an object with one compressed record.
func (r *Repository) sealObject(name string, content []byte) []byte {
	salt := random(saltSize)
	return r.sealCompressed(r.cipher(name, salt), r.appendHeader(nil, salt), content)
}

func (r *Repository) putObject(ctx context.Context, name string, content []byte) error {
	return r.bucket.Put(ctx, name, r.sealObject(name, content))
}

// getObject reads an object with one compressed record of at most limit bytes. Anyone who can write to the bucket can
// store a large object under any name, so the head is checked before the rest is read.
func (r *Repository) getObject(ctx context.Context, name string, limit int) ([]byte, error) {
	object, err := r.get(ctx, nil, name, 0, headSize)
	if err != nil {
		return nil, err
	}
	c, err := r.openHeader(name, object)
	if err != nil {
		return nil, err
	}
	size, ok := c.peekSize(object[headerSize:], headerSize)
	if !ok || size > int64(limit) {
		return nil, c.notAuthentic(headerSize)
	}
	// Content that cannot be compressed grows by less than this.
	stored := size + size/128 + 1024
	if size > headSize {
		memory := min(stored+size, objectMemory)
		if err := r.pool.objects.Acquire(ctx, memory); err != nil {
			return nil, err
		}
		defer r.pool.objects.Release(memory)
	}
	if len(object) == headSize && stored > headSize {
		object, err = r.get(ctx, slices.Grow(object, int(stored-headSize)), name, headSize, stored-headSize)
		if err != nil {
			return nil, err
		}
	}
	return r.openCompressed(c, object[headerSize:], headerSize, limit)
}

// checkLength turns the outcome of a read into damage if it has returned fewer bytes than should exist.
func checkLength(name string, data []byte, length int64, err error) error {
	if err == nil && int64(len(data)) != length {
		return damaged(name, "it is truncated")
	}
	return err
}
