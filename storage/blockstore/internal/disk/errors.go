package disk

import (
	"errors"
	"fmt"
)

var (
	// ErrNoSpace means that free space would fall below the reserve, that the file system is full, or that the process
	// is out of file descriptors. Nothing was changed. Deletes, discards, checkpoints and reads return it only for the
	// last two reasons.
	ErrNoSpace = errors.New("blockstore: no space")
	// ErrClosed means that the store was closed.
	ErrClosed = errors.New("blockstore: the store is closed")
)

// ForeignError means that the directory belongs to another cluster or chunkserver. Nothing in it was modified.
type ForeignError struct {
	Dir        string
	Have, Want Identity
}

func (e *ForeignError) Error() string {
	return fmt.Sprintf("blockstore: %s belongs to cluster %x chunkserver %d, not to cluster %x chunkserver %d",
		e.Dir, e.Have.Cluster, e.Have.Chunkserver, e.Want.Cluster, e.Want.Chunkserver)
}

// IOError reports a failed operation on the data file or the index. The operation had no visible effect.
type IOError struct {
	// Op is the operation, such as write, grow or index.
	Op  string
	Err error
}

func (e *IOError) Error() string { return fmt.Sprintf("blockstore: %s: %v", e.Op, e.Err) }
func (e *IOError) Unwrap() error { return e.Err }

// PoisonedError means that an earlier sync or index write failed. The content of the disk is then unknown, so the store
// rejects all changes and the disk's peers must be rebuilt. Reads still work and are verified.
type PoisonedError struct {
	// Err is the failure that poisoned the store.
	Err error
}

func (e *PoisonedError) Error() string { return fmt.Sprintf("blockstore: poisoned: %v", e.Err) }
func (e *PoisonedError) Unwrap() error { return e.Err }

// LockedError means that another process, or another Store in this one, has the directory open.
type LockedError struct {
	Dir string
	Err error
}

func (e *LockedError) Error() string {
	return fmt.Sprintf("blockstore: %s is in use by another process: %v", e.Dir, e.Err)
}
func (e *LockedError) Unwrap() error { return e.Err }
