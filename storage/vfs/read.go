package vfs

// CacheReader is implemented by files that can be read without waiting for the disk.
type CacheReader interface {
	// Cached reports whether most of the length bytes at off are in the page cache. It is only a hint, and reads nothing.
	Cached(off, length int64) bool
	// ReadCached fills p from off if all of it is in memory. It never waits for the disk. After false, which also stands
	// for any error, the content of p is undefined and the caller should use ReadAt.
	ReadCached(p []byte, off int64) bool
}

// Cached calls the method of a CacheReader. It returns false for other files.
func Cached(f File, off, length int64) bool {
	c, ok := f.(CacheReader)
	return ok && c.Cached(off, length)
}

// ReadCached calls the method of a CacheReader. It returns false for other files.
func ReadCached(f File, p []byte, off int64) bool {
	c, ok := f.(CacheReader)
	return ok && c.ReadCached(p, off)
}

// Range is one read or write of a batch.
type Range struct {
	// Data receives or holds the bytes at Offset. It is borrowed until the batch ends.
	Data   []byte
	Offset int64
	// Err is the result, as of ReadAt: nil if all of Data was read.
	Err error
}

// BatchReader is implemented by files that can have several reads in flight on one thread.
type BatchReader interface {
	// ReadBatch reads all ranges from a file opened with Direct, waits for them, and sets their Err. It returns false if
	// the system cannot run them concurrently at present. The results are then undefined.
	ReadBatch(ranges []Range) bool
}

// ReadBatch calls the method of a BatchReader. It returns false for other files.
func ReadBatch(f File, ranges []Range) bool {
	b, ok := f.(BatchReader)
	return ok && b.ReadBatch(ranges)
}
