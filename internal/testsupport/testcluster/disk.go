package testcluster

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"syscall"
	"time"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// Disk is the disk of a chunkserver. Its faults apply to the raft log, the data file and the small files. The index
// takes no space, and only kills affect it.
type Disk struct {
	dir   string
	size  int64
	rng   *rand.Rand
	files *vfstest.Mem
	index *pebblevfs.MemFS

	syncDelay   atomic.Int64
	failed      atomic.Bool
	readsFailed atomic.Bool
	fullBelow   atomic.Bool
	fault       atomic.Pointer[vfstest.Injector]
}

// newDisk returns an empty disk that is mounted at dir, a child of the root directory.
func newDisk(dir string, size int64, seed, stream uint64) *Disk {
	d := &Disk{dir: dir, rng: rand.New(rand.NewPCG(seed, stream)), files: vfstest.NewMem(), index: pebblevfs.NewCrashableMem()}
	d.Resize(size)
	if err := errors.Join(d.files.MkdirAll(dir), vfs.SyncDir(d.files, "/")); err != nil {
		panic(err) // a new Mem has no faults
	}
	return d
}

// mount returns the file systems for a new process.
func (d *Disk) mount() (vfs.FS, pebblevfs.FS) { return vfstest.NewFault(d.files, d.inject), d.index }

func (d *Disk) inject(op vfstest.Op) vfstest.Fault {
	if d.failed.Load() && op.Kind != vfstest.OpClose {
		return vfstest.Fault{Err: syscall.EIO}
	}
	if op.NoWait && op.Offset/vfs.DirectAlign%4 != 0 { // the page cache has every fourth block
		return vfstest.Fault{Err: syscall.EAGAIN}
	}
	if d.readsFailed.Load() && op.Kind == vfstest.OpReadAt && op.Base() == "blocks" && op.Offset > 0 { // not the file's header
		return vfstest.Fault{Err: syscall.EIO}
	}
	if d.fullBelow.Load() && op.Kind == vfstest.OpWriteAt && op.Base() == "blocks" {
		return vfstest.Fault{Err: syscall.ENOSPC}
	}
	if op.Kind == vfstest.OpSync || op.Kind == vfstest.OpDirSync {
		time.Sleep(time.Duration(d.syncDelay.Load()))
	}
	if fault := d.fault.Load(); fault != nil {
		return (*fault)(op)
	}
	return vfstest.Fault{}
}

// crash replaces the content with what a power cut leaves. The killed process keeps the old content to itself.
func (d *Disk) crash() {
	d.files = d.files.CrashWith(d.rng, func() { d.index = d.index.CrashClone(pebblevfs.CrashCloneCfg{}) })
}

// Copy returns another disk with the content that a power cut would leave now, like the snapshot of a virtual machine.
func (d *Disk) Copy() *Disk {
	other := newDisk(d.dir, d.size, d.rng.Uint64(), 0)
	other.files = d.files
	other.index = d.index
	other.crash()
	return other
}

// Files returns the file system without the faults. A kill replaces it.
func (d *Disk) Files() vfs.FS { return d.files }

// SetSyncDelay makes each sync take the given time.
func (d *Disk) SetSyncDelay(delay time.Duration) { d.syncDelay.Store(int64(delay)) }

// SetFailed makes each operation fail with an I/O error, or work again.
func (d *Disk) SetFailed(failed bool) { d.failed.Store(failed) }

// SetReadsFailed makes each read of a block in the data file fail with an I/O error, or work again.
func (d *Disk) SetReadsFailed(failed bool) { d.readsFailed.Store(failed) }

// SetFullBelow makes writes of blocks fail with ENOSPC while the file system shows free space, as on full thin storage.
func (d *Disk) SetFullBelow(full bool) { d.fullBelow.Store(full) }

// SetFault lets a function choose the fault of each further operation.
func (d *Disk) SetFault(fault vfstest.Injector) { d.fault.Store(&fault) }

// Resize sets the size of the file system in bytes.
func (d *Disk) Resize(size int64) {
	d.size = size
	d.files.SetCapacity(size)
}

// fillerName is the file of another program.
const fillerName = "/filler"

// Fill takes all free space except for leave bytes, as another program on the same file system would.
func (d *Disk) Fill(leave int64) error {
	space, err := d.files.Space("/")
	if err != nil || space.Free <= leave {
		return err
	}
	f, err := d.files.Open(fillerName, vfs.CreateMissing)
	if err != nil {
		return err
	}
	size, err := f.Size()
	if err != nil {
		return errors.Join(err, f.Close())
	}
	taken := (space.Free - leave) &^ (vfs.DirectAlign - 1)
	return errors.Join(f.Preallocate(size, taken, false), f.Sync(), f.Close(), vfs.SyncDir(d.files, "/"))
}

// Unfill gives back the space that Fill has taken.
func (d *Disk) Unfill() error {
	return errors.Join(d.files.Remove(fillerName), vfs.SyncDir(d.files, "/"))
}

// Damage flips a bit in each block of the data file that starts with prefix, and returns the number of such blocks. A
// write is certain to be in the data file after a checkpoint, or after the chunkserver has stopped.
func (d *Disk) Damage(prefix []byte) (blocks int, err error) {
	f, err := d.files.Open(d.dir+"/store/blocks", vfs.ReadWrite)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	size, err := f.Size()
	if err != nil {
		return 0, err
	}
	block := make([]byte, vfs.DirectAlign)
	for at := int64(0); at+vfs.DirectAlign <= size; at += vfs.DirectAlign {
		if _, err := f.ReadAt(block, at); err != nil {
			return blocks, err
		}
		if !bytes.HasPrefix(block, prefix) {
			continue
		}
		block[0] ^= 1
		if _, err := f.WriteAt(block, at); err != nil {
			return blocks, err
		}
		blocks++
	}
	return blocks, f.Sync()
}

// Forge stores a block of a volume in a replica, with a checksum that fits, as a fault of the software might. The chunkserver
// must have stopped.
func (d *Disk) Forge(copyset layout.CopysetID, chunk layout.ChunkID, block []byte) (err error) {
	f, err := d.files.Open(d.dir+"/store/IDENTITY", vfs.ReadOnly)
	if err != nil {
		return err
	}
	var stored [40]byte
	_, err = f.ReadAt(stored[:], 0)
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	owner := blockstore.Identity{Chunkserver: layout.ChunkserverID(binary.LittleEndian.Uint64(stored[32:]))}
	copy(owner.Cluster[:], stored[16:])
	options := blockstore.DefaultOptions()
	options.IndexFS = d.index
	options.Reserve = reserveBytes
	options.GrowStep = growStep
	store, err := blockstore.Open(d.files, d.dir+"/store", owner, options)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	replica, err := store.Copyset(copyset)
	if err != nil {
		return err
	}
	if err := replica.Write(chunk, 0, block, nil); err != nil {
		return err
	}
	return store.Commit([]*blockstore.Frozen{replica.Freeze(replica.State())})
}
