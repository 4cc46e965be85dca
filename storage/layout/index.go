package layout

// indexDivisor: the index of a block store needs up to one in so many bytes of the data, without snapshots.
const indexDivisor = 100

// WithIndex returns the disk space that so many bytes of data need, with their part of the index.
func WithIndex[T int64 | uint64](bytes T) T { return bytes + bytes/indexDivisor }
