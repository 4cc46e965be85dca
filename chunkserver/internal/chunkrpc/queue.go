package chunkrpc

import "github.com/ashlar-storage/ashlar/storage/chunkwire"

// fifo is a queue that reuses its memory. The zero value is empty.
type fifo[T any] struct {
	items []T
	head  int
}

func (q *fifo[T]) len() int { return len(q.items) - q.head }

func (q *fifo[T]) push(v T) {
	if len(q.items) == cap(q.items) && q.head > len(q.items)/2 {
		n := copy(q.items, q.items[q.head:])
		clear(q.items[n:])
		q.items = q.items[:n]
		q.head = 0
	}
	q.items = append(q.items, v)
}

func (q *fifo[T]) peek() T { return q.items[q.head] }

func (q *fifo[T]) pop() T {
	var zero T
	v := q.items[q.head]
	q.items[q.head] = zero
	q.head++
	if q.head == len(q.items) {
		q.items = q.items[:0]
		q.head = 0
	}
	return v
}

// responseQueue holds the unsent responses of a stream. While both small and large ones wait, the two kinds get equal
// numbers of bytes. So a small response waits for at most one large one, and neither kind starves.
type responseQueue struct {
	small, large fifo[*chunkwire.Response]
	// credit is how many bytes of small responses may go before the next large one.
	credit int
}

func (q *responseQueue) len() int { return q.small.len() + q.large.len() }

func (q *responseQueue) push(p *chunkwire.Response) {
	if length(p) > batchBytes {
		q.large.push(p)
	} else {
		q.small.push(p)
	}
}

// batch moves the responses of the next frame to dst: a large one, or small ones of up to batchBytes.
func (q *responseQueue) batch(dst []*chunkwire.Response) []*chunkwire.Response {
	switch {
	case q.large.len() == 0:
		q.credit = batchBytes
	case q.small.len() == 0 || q.credit <= 0:
		p := q.large.pop()
		q.credit = length(p)
		return append(dst, p)
	}
	size := 0
	for q.small.len() > 0 && size+length(q.small.peek()) <= batchBytes {
		p := q.small.pop()
		dst, size = append(dst, p), size+length(p)
	}
	if q.large.len() > 0 {
		q.credit -= size
	}
	return dst
}
