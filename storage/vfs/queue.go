package vfs

// QueueDepth is the most reads that a ReadQueue has in flight.
const QueueDepth = 128

// QueuedRead is a read in a ReadQueue.
type QueuedRead struct {
	Range
	// Tag is below QueueDepth, and differs from those of the other reads in flight.
	Tag int
}

// ReadQueue has direct reads of a file in flight, without a thread for each. One goroutine calls Submit and finally Close,
// while another is in Collect. The file must stay open until Collect has returned.
type ReadQueue interface {
	// Submit starts a prefix of the reads, and returns its length. Their Data is borrowed until Collect has reported them.
	// Submit may wait for the disk, as when the device's own queue is full.
	Submit(reads []QueuedRead) int
	// Collect calls done with the reads that have ended, in any order. It returns after Close, once none is in flight. A read
	// also fails if it would have had to wait for a lock, so the caller should retry with ReadAt.
	Collect(done func([]QueuedRead))
	// Close declares that no more reads will be submitted.
	Close()
}

// QueueReader is implemented by files that support a ReadQueue.
type QueueReader interface {
	// NewReadQueue returns a queue for a file opened with Direct, or nil if the system has none that is faster than the page cache.
	NewReadQueue() ReadQueue
}

// NewReadQueue calls the method of a QueueReader. It returns nil for other files.
func NewReadQueue(f File) ReadQueue {
	if q, ok := f.(QueueReader); ok {
		return q.NewReadQueue()
	}
	return nil
}
