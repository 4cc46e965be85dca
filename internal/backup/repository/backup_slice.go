package repository

import (
	"context"
	"errors"
	"math/bits"
	"slices"
	"strconv"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
)

const (
	// readsMax is the number of batches that a slice reads and compresses at a time.
	readsMax = 4
	// uploadsMax is the number of packs that a slice uploads at a time.
	uploadsMax = 3
)

// sliceBackup is one attempt at a slice.
type sliceBackup struct {
	r        *Repository
	snapshot volumeio.Snapshot
	slice    uint32
	name     objectName // of the new index
	share    *share
	progress *Progress
	// old is the index of the parent. unusable has the names of its packs that are damaged.
	old      *index
	layers   []layer
	unusable map[string]bool
	// layered selects format 2.
	layered bool
	// survey.same becomes the new index. Each batch writes only the entries of its own extents.
	survey *survey
	// startUpload takes over a full pack. It waits while too many are in flight.
	startUpload func(*openPack)

	mu struct {
		sync.Mutex
		open     *openPack
		packs    int
		uploaded int64
	}
}

// openPack is the pack that is being filled.
type openPack struct {
	pack   *pack
	cipher objectCipher
	object []byte
	put    func()
}

// BackupSlice uploads what is new in a planned slice. Its result is for FinishBackup, and at most 1 KiB.
func (r *Repository) BackupSlice(ctx context.Context, s BackupSpec, state []byte, slice uint32, p *Progress) ([]byte, error) {
	plan, err := parseBackupState(&s.Backup, state)
	if err != nil {
		return nil, err
	}
	share, err := r.pool.reserve(ctx, true)
	if err != nil {
		return nil, err
	}
	defer share.release()
	b := &sliceBackup{r: r, snapshot: s.Snapshot, slice: slice, name: objectName{s.Backup.Ref, kindIndex, newToken()}, share: share, progress: p}
	parent, err := b.readParent(ctx, plan)
	if errors.Is(err, ErrDamaged) {
		parent = nil
		b.old = new(index)
		b.layers = nil
	} else if err != nil {
		return nil, err
	}
	// A slice never returns to format 1, even if ashlar.json does.
	inherited, _ := parent.slice(slice)
	b.layered = r.format >= FormatBlocks || inherited.layered()
	if parent == nil || !plan.Inherit {
		s.Base = nil
	}
	if b.survey, err = surveySlice(ctx, s.Snapshot, s.Base, b.old, slice); err != nil {
		return nil, err
	}
	for n, blocks := range &b.survey.lost {
		if blocks != 0 {
			return nil, lostBlocks(extentOffset(slice, n) + int64(bits.TrailingZeros64(blocks))*blockSize)
		}
	}
	if err := b.upload(ctx); err != nil {
		return nil, err
	}
	result := sliceResult{Uploaded: b.mu.uploaded}
	x := &b.survey.same
	if *x == *b.old && !b.replacesLayers() {
		result.Ref = inherited
	} else if len(x.extents()) > 0 {
		if result.Ref, err = b.writeIndex(ctx, x); err != nil {
			return nil, err
		}
		result.Uploaded += result.Ref.Size
		p.add(0, result.Ref.Size)
	}
	return mustJSON(result), nil
}

// replacesLayers reports whether an index of the parent is damaged, or may name a damaged pack.
func (b *sliceBackup) replacesLayers() bool {
	if slices.ContainsFunc(b.layers, func(l layer) bool { return b.unusable[l.Index] }) {
		return true
	}
	for p := range b.old.packUse() {
		if b.unusable[p.Name] {
			return true
		}
	}
	return false
}

func (b *sliceBackup) writeIndex(ctx context.Context, x *index) (sliceRef, error) {
	switch {
	case !b.layered:
		return b.r.writeIndex(ctx, b.name, b.slice, x)
	case b.replacesLayers():
		return b.r.writeLayer(ctx, b.name, b.slice, x, b.old, nil)
	}
	return b.r.writeLayer(ctx, b.name, b.slice, x, b.old, b.layers)
}

// readParent sets old, layers and unusable. It returns nil for a full backup.
func (b *sliceBackup) readParent(ctx context.Context, plan backupState) (parent *manifest, err error) {
	if plan.Parent != (Ref{}) {
		if parent, err = b.r.manifest(ctx, plan.Parent); err != nil {
			return nil, err
		}
	}
	if b.old, b.layers, err = b.r.readLayers(ctx, parent, b.slice); err != nil || !plan.RepairAll && !slices.Contains(plan.Repair, b.slice) {
		return parent, err
	}
	if b.unusable, err = b.r.reportedDamage(ctx, b.name.Cluster, plan.Parent); err != nil {
		return nil, err
	}
	if ref, _ := parent.slice(b.slice); b.unusable[ref.Index] {
		return nil, damaged(ref.Index, "a verification found damage")
	}
	var found findings
	err = b.r.lookUpPacks(ctx, b.old, &found)
	for name := range found.byName {
		b.unusable[name] = true
	}
	return parent, err
}

// upload stores the changed blocks, and then those that remain in packs that are damaged or too costly.
func (b *sliceBackup) upload(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	uploads, ctx := errgroup.WithContext(ctx)
	uploads.SetLimit(uploadsMax)
	b.startUpload = func(full *openPack) {
		uploads.Go(func() error {
			defer full.put()
			if err := b.r.bucket.Put(ctx, full.pack.Name, full.object); err != nil {
				return err
			}
			b.progress.add(0, full.pack.Size)
			return nil
		})
	}
	err := b.store(ctx, b.changedBlocks(), true)
	if err == nil {
		err = b.store(ctx, b.blocksToMove(), false)
	}
	b.mu.Lock()
	if err == nil {
		b.flushLocked()
	} else {
		cancel(err)
		if b.mu.open != nil {
			b.mu.open.put()
		}
	}
	b.mu.Unlock()
	if failed := uploads.Wait(); failed != nil {
		return context.Cause(ctx) // the first failure, of an upload or of a read
	}
	return err
}

// changedBlocks returns what must be read, and puts the rest of those extents into the new index. An extent is read
// whole in format 1, and if at most a quarter of it is unchanged.
func (b *sliceBackup) changedBlocks() []wanted {
	var list []wanted
	for _, w := range b.survey.read {
		unchanged := w.blocks &^ b.survey.written[w.number]
		if b.layered && 4*blockBytes(unchanged) > blockBytes(w.blocks) {
			b.survey.same[w.number] = b.old[w.number].patched(w.number, unchanged)
			w.blocks &^= unchanged
		}
		if w.blocks != 0 {
			list = append(list, w)
		}
	}
	return list
}

// store reads blocks and adds them to packs and to the new index. With compare, it keeps the extents that the parent has
// already.
func (b *sliceBackup) store(ctx context.Context, list []wanted, compare bool) error {
	x := &b.survey.same
	return forEach(ctx, readsMax, b.r.pool.batches(list), func(ctx context.Context, batch []wanted) error {
		buffer, put, err := b.share.work.get(ctx)
		if err != nil {
			return err
		}
		defer put()
		var extents []*extent
		var payloads [][]byte
		spare := buffer[len(buffer)/2:]
		for _, w := range batch {
			x[w.number] = x[w.number].patched(w.number, ^w.blocks)
		}
		err = readBatch(ctx, b.snapshot, b.slice, batch, buffer, func(n int, content fingerprint, data []byte, repeats bool) {
			if compare {
				b.progress.add(int64(blockBytes(b.survey.written[n])), 0)
			}
			switch old := b.old[n]; {
			case content.blocks == 0:
			case compare && x[n] == nil && old != nil && old.fingerprint == content:
				x[n] = old
			default:
				if repeats || compressible(data) {
					if frame := b.r.pool.encoder.EncodeAll(data, spare[:0]); len(frame) < len(data) {
						data = frame
						spare = spare[len(frame):]
					}
				}
				extents = append(extents, &extent{fingerprint: content, number: n})
				payloads = append(payloads, data)
			}
		})
		if err != nil {
			return err
		}
		if err := b.add(ctx, extents, payloads); err != nil {
			return err
		}
		for _, e := range extents {
			if rest := x[e.number]; rest != nil {
				e = rest.patched(e.number, allBlocks, e.asPieces()...)
			}
			x[e.number] = e
		}
		return nil
	})
}

// add encrypts a batch into the open pack, and sets where its extents are. The lock keeps them together, so that a
// restore can read them with one request. Waiting under it is safe, because uploads do not take it.
func (b *sliceBackup) add(ctx context.Context, extents []*extent, payloads [][]byte) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i, e := range extents {
		e.length = len(payloads[i]) + tagSize
		if b.mu.open != nil && len(b.mu.open.object)+e.length > b.r.pool.packMax {
			b.flushLocked()
		}
		if b.mu.open == nil {
			buffer, put, err := b.share.packs.get(ctx)
			if err != nil {
				return err
			}
			name := objectName{b.name.Ref, kindPack, b.name.file + "-" + strconv.Itoa(b.mu.packs)}
			p := &pack{Name: name.String(), Salt: random(saltSize)}
			b.mu.open = &openPack{p, b.r.cipher(p.Name, p.Salt), b.r.appendHeader(buffer[:0], p.Salt), put}
			b.mu.packs++
		}
		open := b.mu.open
		e.pack = open.pack
		e.offset = len(open.object)
		open.object = open.cipher.seal(open.object, payloads[i])
	}
	return nil
}

// flushLocked starts the upload of the open pack.
func (b *sliceBackup) flushLocked() {
	open := b.mu.open
	if open == nil {
		return
	}
	b.mu.open = nil
	open.pack.Size = int64(len(open.object))
	b.mu.uploaded += open.pack.Size
	b.startUpload(open)
}
