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
	changed  *sliceChanges
	// known compares data with old if there is no base, or is nil.
	known *comparer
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
	// hashes is the table with which the pack will end.
	hashes []byte
	put    func()
}

// newRecord is an extent that is ready to be added to a pack.
type newRecord struct {
	*extent
	payload, hashes []byte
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
	ref, err := b.run(ctx, plan, s.Base)
	if err != nil {
		return nil, err
	}
	result := sliceResult{Ref: ref, Uploaded: b.mu.uploaded}
	if ref.Index == b.name.String() {
		size := 2 * ref.Size // with its copy
		result.Uploaded += size
		p.add(0, size)
	}
	return mustJSON(result), nil
}

// run returns the slice's entry in the manifest, which is zero if it has no data.
func (b *sliceBackup) run(ctx context.Context, plan backupState, base volumeio.Snapshot) (sliceRef, error) {
	var parent *manifest
	if plan.Parent != (Ref{}) {
		var err error
		if parent, err = b.r.manifest(ctx, plan.Parent); err != nil && !errors.Is(err, ErrDamaged) {
			return sliceRef{}, err
		}
	}
	if parent == nil || !plan.Inherit {
		base = nil
	}
	inherited, _ := parent.slice(b.slice)
	if err := b.listChanges(ctx, base); err != nil {
		return sliceRef{}, err
	}
	repair := plan.RepairAll || slices.Contains(plan.Repair, b.slice)
	if !repair && base != nil && base.Size() == b.snapshot.Size() {
		if ref, done, err := b.addLayer(ctx, inherited); !errors.Is(err, ErrDamaged) && (done || err != nil) {
			return ref, err
		}
	}

	err := b.readParent(ctx, parent, repair)
	if errors.Is(err, ErrDamaged) {
		inherited = sliceRef{}
		b.old = new(index)
		b.layers = nil
		err = b.listChanges(ctx, nil)
	}
	if err != nil {
		return sliceRef{}, err
	}
	return b.rewrite(ctx, inherited)
}

func (b *sliceBackup) listChanges(ctx context.Context, base volumeio.Snapshot) (err error) {
	if b.changed, err = listChanges(ctx, b.snapshot, base, b.slice); err != nil {
		return err
	}
	for n, blocks := range &b.changed.lost {
		if blocks != 0 {
			return lostBlocks(extentOffset(b.slice, n) + int64(bits.TrailingZeros64(blocks))*blockSize)
		}
	}
	return nil
}

// rewrite stores the changed blocks, and then those that remain in packs that are damaged or too costly.
func (b *sliceBackup) rewrite(ctx context.Context, inherited sliceRef) (sliceRef, error) {
	b.survey = b.changed.survey(b.old)
	if !b.changed.relative {
		b.known = b.r.newComparer(b.old)
	}
	err := b.upload(ctx, func(ctx context.Context) error {
		if err := b.store(ctx, b.changedBlocks(), true); err != nil {
			return err
		}
		return b.store(ctx, b.blocksToMove(), false)
	})
	x := &b.survey.same
	switch {
	case err != nil:
		return sliceRef{}, err
	case *x == *b.old && !b.replacesLayers():
		return inherited, nil
	case len(x.extents()) == 0:
		return sliceRef{}, nil
	}
	return b.writeIndex(ctx, x)
}

// replacesLayers reports whether an index of the parent is damaged, or may name a damaged pack.
func (b *sliceBackup) replacesLayers() bool {
	if slices.ContainsFunc(b.layers, func(l layer) bool { return l.fromCopy || b.unusable[l.Index] }) {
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
	if b.replacesLayers() {
		return b.r.writeLayer(ctx, b.name, b.slice, x, b.old, nil)
	}
	return b.r.writeLayer(ctx, b.name, b.slice, x, b.old, b.layers)
}

// readParent sets old and layers. With repair, it also sets unusable. parent is nil for a full backup.
func (b *sliceBackup) readParent(ctx context.Context, parent *manifest, repair bool) (err error) {
	if b.old, b.layers, err = b.r.readLayers(ctx, parent, b.slice); err != nil || !repair || parent == nil {
		return err
	}
	if b.unusable, err = b.r.reportedDamage(ctx, b.name.Cluster, parent.Ref); err != nil {
		return err
	}
	var found findings
	err = b.r.lookUpPacks(ctx, b.old, &found)
	for name := range found.byName {
		b.unusable[name] = true
	}
	return err
}

// upload calls fill, and stores the packs that it makes.
func (b *sliceBackup) upload(ctx context.Context, fill func(context.Context) error) error {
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
	err := fill(ctx)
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
// whole if at most a quarter of it is unchanged.
func (b *sliceBackup) changedBlocks() []wanted {
	var list []wanted
	for _, w := range b.survey.read {
		unchanged := w.blocks &^ b.survey.written[w.number]
		if worthKeeping(unchanged, w.blocks) {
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
		var records []newRecord
		spare := buffer[len(buffer)/2:]
		for _, w := range batch {
			x[w.number] = x[w.number].patched(w.number, ^w.blocks)
		}
		err = readBatch(ctx, b.snapshot, b.slice, batch, buffer, func(n int, content fingerprint, data []byte, repeats bool) (err error) {
			if compare {
				b.progress.add(int64(blockBytes(b.survey.written[n])), 0)
				content, data, err = b.keepEqual(ctx, n, content, data)
			}
			if err != nil || content.blocks == 0 {
				return err
			}
			record := newRecord{extent: &extent{fingerprint: content, number: n}, payload: data, hashes: b.r.hashBlocks(data)}
			if repeats || compressible(data) {
				if frame := b.r.pool.encoder.EncodeAll(data, spare[:0]); len(frame) < len(data) {
					record.payload = frame
					spare = spare[len(frame):]
				}
			}
			records = append(records, record)
			return nil
		})
		if err != nil {
			return err
		}
		if err := b.add(ctx, records); err != nil {
			return err
		}
		for _, record := range records {
			e := record.extent
			if rest := x[e.number]; rest != nil {
				e = rest.patched(e.number, allBlocks, e.asPieces()...)
			}
			x[e.number] = e
		}
		return nil
	})
}

// keepEqual puts the blocks of an extent that the parent has already into the new index, and returns the others.
func (b *sliceBackup) keepEqual(ctx context.Context, n int, content fingerprint, data []byte) (fingerprint, []byte, error) {
	x := &b.survey.same
	old := b.old[n]
	switch {
	case content.blocks == 0 || x[n] != nil || old == nil:
		return content, data, nil
	case old.fingerprint == content:
		x[n] = old
		return fingerprint{}, nil, nil
	case b.known == nil:
		return content, data, nil
	}
	equal, err := b.known.equal(ctx, n, content, data)
	if err != nil || !worthKeeping(equal, content.blocks) {
		return content, data, err
	}
	x[n] = old.patched(n, equal)
	content, data = content.without(equal, data)
	return content, data, nil
}

// worthKeeping reports whether enough of an extent's blocks are unchanged to store only the others.
func worthKeeping(unchanged, all uint64) bool { return 4*blockBytes(unchanged) > blockBytes(all) }

// add encrypts a batch into the open pack, and sets where its extents are. The lock keeps them together, so that a
// restore can read them with one request. Waiting under it is safe, because uploads do not take it.
func (b *sliceBackup) add(ctx context.Context, records []newRecord) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, e := range records {
		e.length = len(e.payload) + tagSize
		if b.mu.open != nil && b.mu.open.sizeWith(e) > b.r.pool.packMax {
			b.flushLocked()
		}
		if b.mu.open == nil {
			buffer, put, err := b.share.packs.get(ctx)
			if err != nil {
				return err
			}
			name := objectName{b.name.Ref, kindPack, b.name.file + "-" + strconv.Itoa(b.mu.packs)}
			p := &pack{Name: name.String(), Salt: random(saltSize)}
			b.mu.open = &openPack{pack: p, cipher: b.r.cipher(p.Name, p.Salt), object: b.r.appendHeader(buffer[:0], p.Salt), put: put}
			b.mu.packs++
		}
		open := b.mu.open
		e.pack = open.pack
		e.offset = len(open.object)
		open.object = open.cipher.seal(open.object, e.payload)
		open.hashes = appendHashEntry(open.hashes, e.extent, e.hashes)
	}
	return nil
}

// sizeWith returns the size that the pack has if it ends after another record.
func (p *openPack) sizeWith(e newRecord) int {
	return len(p.object) + e.length + len(p.hashes) + hashEntrySize + len(e.hashes) + tagSize
}

// flushLocked starts the upload of the open pack.
func (b *sliceBackup) flushLocked() {
	open := b.mu.open
	if open == nil {
		return
	}
	b.mu.open = nil
	open.pack.Hashes = int64(len(open.object))
	open.object = open.cipher.seal(open.object, open.hashes)
	open.pack.Size = int64(len(open.object))
	b.mu.uploaded += open.pack.Size
	b.startUpload(open)
}
