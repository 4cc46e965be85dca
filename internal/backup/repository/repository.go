// Package repository reads and writes backups in the format of docs/reference/backup-format.md.
//
//	ashlar.json                            format, repository id, key check
//	CLUSTER/FAMILY/data/ID/X-N             pack: the blocks that one attempt at a slice uploaded
//	CLUSTER/FAMILY/index/ID/X              index: where the blocks of one slice are; see layer.go
//	CLUSTER/FAMILY/backup/ID               manifest: the volume and its indexes
//	…/index/ID/X.copy, …/backup/ID.copy    the same again; see copy.go
//	CLUSTER/FAMILY/state/deleted/ID        tombstone
//	CLUSTER/FAMILY/state/pruned/ID.X       prune record: which backups below ID still exist
//	CLUSTER/FAMILY/state/pin/ID.CLUSTER.ID a running backup and its parent
//	CLUSTER/FAMILY/state/damaged/NAME      an object that later backups must not use
//	CLUSTER/documents/KIND/ID              a file of the cluster
//	CLUSTER/owner/N                        which of the clusters with this id writes; see owner.go
//	CLUSTER/key/X                          the repository's key, for the cluster's recovery key; see sealed_key.go
//
// Any step may stop at any request, be repeated, or continue much later beside other steps. That is safe because of
// these invariants, none of which depends on a clock:
//
//  1. Each attempt writes packs and indexes under a new random name, with a new key.
//  2. A backup refers only to its own objects and to those that its parent refers to.
//  3. A deleted backup stays deleted: its tombstone is removed only when a prune record says the same, and a record is
//     removed only when another one says at least as much.
//  4. An object is deleted only if its backup is finished or deleted. A manifest that arrives later does not count.
//  5. A backup writes a pin and then checks that its parent exists. A prune writes its tombstones and then reads the
//     pins. So at least one of them sees the other. The pin stays until the backup is finished or deleted.
//     In a full bucket, the prune removes the manifest in place of writing the tombstone: see prune_full.go.
//  6. A backup that the caller of a prune knows to be finished is deleted only on request, and never because a
//     listing lacks it or its manifest is missing. The same holds for one that a prune record keeps.
//  7. An object that cannot be read is never deleted for that reason, and keeps all that it may refer to. It is replaced
//     only with the content of its copy.
//
// The caller must give every FinishBackup of a backup the same plan and results.
package repository

import (
	"context"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
)

const (
	configName = "ashlar.json"
	configMax  = 64 << 10
	// requestsMax is the number of small requests that one step has in flight.
	requestsMax = 16
	// recoveryTriesMax is the number of objects that are tried in order to find the id of a repository without ashlar.json.
	recoveryTriesMax = 32
)

// Repository is safe for concurrent use, and needs no closing. Opening one costs one GET.
type Repository struct {
	bucket  bucket.Bucket
	pool    *Pool
	key     Key
	id      [idSize]byte
	format  int
	created bool
	// warning says what is wrong with ashlar.json.
	warning string
}

// config is the content of ashlar.json. Checksum tells a damaged file from a wrong key.
type config struct {
	Format   int    `json:"format"`
	ID       string `json:"id"`
	KeyCheck string `json:"key_check"`
	Checksum string `json:"checksum"`
}

func (c config) checksum() string {
	sum := sha256.Sum256([]byte(c.ID + c.KeyCheck))
	return hex.EncodeToString(sum[:4])
}

func parseConfig(text []byte) (config, error) {
	// A newer format may change the other fields.
	var version struct {
		Format int `json:"format"`
	}
	if json.Unmarshal(text, &version) == nil && version.Format > FormatNewest {
		return config{}, fmt.Errorf("%w (%d; this release reads up to format %d): upgrade Ashlar", ErrNewerFormat, version.Format, FormatNewest)
	}
	var c config
	if json.Unmarshal(text, &c) != nil || c.Format < formatOldest || len(c.ID) != 2*idSize || !isHex(c.ID) || c.Checksum != c.checksum() {
		return config{}, damaged(configName, "it is not valid")
	}
	return c, nil
}

// Open opens the repository in a bucket.
func Open(ctx context.Context, b bucket.Bucket, o Options) (*Repository, error) {
	r := &Repository{bucket: b, pool: o.Pool, key: o.Key, format: FormatNewest}
	err := r.readConfig(ctx)
	if errors.Is(err, ErrDamaged) || errors.Is(err, ErrWrongKey) {
		err = r.openWithoutConfig(ctx, o, err)
	} else if errors.Is(err, bucket.ErrNoBucket) && o.Create && o.ID == "" {
		err = r.create(ctx) // an empty directory looks like a missing one
	}
	if o.ID != "" && r.id != [idSize]byte{} && r.ID() != o.ID && (err != nil || !r.precedes(ctx, o.ID)) {
		return nil, fmt.Errorf("%w: its id is %s, not %s; check the URL and the mount", ErrOtherRepository, r.ID(), o.ID)
	}
	if err != nil {
		return nil, err
	}
	return r, nil
}

// ID returns the id of the repository, in hexadecimal digits.
func (r *Repository) ID() string { return hex.EncodeToString(r.id[:]) }

// Key returns the key with which the repository was opened.
func (r *Repository) Key() Key { return r.key }

// Created reports whether Open created the repository.
func (r *Repository) Created() bool { return r.created }

// Warnings returns what is or was wrong with ashlar.json, if Open has succeeded nevertheless.
func (r *Repository) Warnings() []string {
	if r.warning == "" {
		return nil
	}
	return []string{r.warning}
}

func (r *Repository) derive(salt []byte, info string) []byte {
	key, err := hkdf.Key(sha256.New, r.key[:], salt, info, len(r.key))
	if err != nil {
		panic(err) // the lengths are constant
	}
	return key
}

func (r *Repository) config() config {
	c := config{Format: r.format, ID: r.ID(), KeyCheck: hex.EncodeToString(r.derive(r.id[:], "ashlar key check"))}
	c.Checksum = c.checksum()
	return c
}

func (r *Repository) readConfig(ctx context.Context) error {
	text, err := r.get(ctx, nil, configName, 0, configMax)
	if err != nil {
		return err
	}
	return r.useConfig(text)
}

// useConfig sets the id and the format, even if it returns ErrWrongKey.
func (r *Repository) useConfig(text []byte) error {
	c, err := parseConfig(text)
	if err != nil {
		return err
	}
	if _, err := hex.Decode(r.id[:], []byte(c.ID)); err != nil {
		return err
	}
	r.format = c.Format
	if c != r.config() {
		return fmt.Errorf("%w: use the key file with which the repository was created", ErrWrongKey)
	}
	return nil
}

func (r *Repository) create(ctx context.Context) error {
	id := [idSize]byte(random(idSize))
	r.id = id
	if err := r.bucket.Create(ctx, configName, append(mustJSON(r.config()), '\n')); err != nil && !errors.Is(err, bucket.ErrExists) {
		return err
	}
	// The file that counts may be from an earlier attempt of the call, or from another cluster.
	err := r.readConfig(ctx)
	r.created = r.id == id
	return err
}

// recoverID reports whether the location has objects of a repository, and sets the id if the key opens one of them. It
// lists at most keysMax objects of each cluster.
func (r *Repository) recoverID(ctx context.Context, keysMax int) (found, readable bool, err error) {
	clusters, err := r.hexDirs(ctx, "")
	if err != nil {
		return false, false, err
	}
	var names []string
	enough := errors.New("enough objects")
	for _, cluster := range clusters {
		keys := 0
		err := r.bucket.List(ctx, cluster+"/", true, func(o bucket.Object) error {
			keys++
			if _, ok := parseObjectName(o.Name); ok {
				found = true
			} else if strings.Contains(o.Name, "/backup/") || strings.Contains(o.Name, "/documents/") {
				names = append(names, o.Name)
			}
			if len(names) >= recoveryTriesMax || keys >= keysMax {
				return enough
			}
			return nil
		})
		if err != nil && !errors.Is(err, enough) {
			return false, false, err
		}
	}
	for _, name := range names {
		header, err := r.bucket.Get(ctx, nil, name, 0, headerSize)
		if errors.Is(err, bucket.ErrUnreadable) {
			found = true
			continue
		}
		if err != nil {
			return false, false, err
		}
		if len(header) < headerSize || !strings.HasPrefix(string(header), magic) {
			continue
		}
		found = true
		r.id = [idSize]byte(header[len(magic):])
		if _, err := r.getObject(ctx, name, documentMax); !errors.Is(err, ErrDamaged) {
			return true, err == nil, err
		}
		r.id = [idSize]byte{}
	}
	return found, false, nil
}

// CheckWrite checks that the cluster can write objects.
func (r *Repository) CheckWrite(ctx context.Context, cluster string) error {
	if err := checkNames([]string{cluster}); err != nil {
		return err
	}
	dir := cluster + "/check/"
	if err := r.putObject(ctx, dir+newToken(), []byte("write check")); err != nil {
		return err
	}
	names, err := r.listNames(ctx, dir)
	if err != nil {
		return err
	}
	return r.deleteIfAllowed(ctx, dir, names)
}

// deleteIfAllowed deletes objects of a directory, and stops without an error if the bucket refuses.
func (r *Repository) deleteIfAllowed(ctx context.Context, dir string, names []string) error {
	for _, name := range names {
		if err := r.bucket.Delete(ctx, dir+name); errors.Is(err, bucket.ErrDenied) {
			break
		} else if err != nil {
			return err
		}
	}
	return nil
}

// listNames returns the names in a directory, relative to it.
func (r *Repository) listNames(ctx context.Context, dir string) ([]string, error) {
	var names []string
	err := r.bucket.List(ctx, dir, false, func(o bucket.Object) error {
		names = append(names, strings.TrimPrefix(o.Name, dir))
		return nil
	})
	return names, err
}

// hexDirs returns the clusters of the repository, or the families of a cluster.
func (r *Repository) hexDirs(ctx context.Context, dir string) ([]string, error) {
	names, err := r.listNames(ctx, dir)
	var dirs []string
	for _, name := range names {
		if name, ok := strings.CutSuffix(name, "/"); ok && isHex(name) {
			dirs = append(dirs, name)
		}
	}
	return dirs, err
}

// forEach calls f for the items, at most limit at a time, until one call fails.
func forEach[T any](ctx context.Context, limit int, items []T, f func(context.Context, T) error) error {
	group, inner := errgroup.WithContext(ctx)
	group.SetLimit(limit)
	for _, item := range items {
		if inner.Err() != nil {
			break
		}
		group.Go(func() error { return f(inner, item) })
	}
	if err := group.Wait(); err != nil {
		return err
	}
	return context.Cause(ctx)
}

func mustJSON(v any) []byte {
	text, err := json.Marshal(v)
	if err != nil {
		panic(err) // only plain structs are encoded
	}
	return text
}
