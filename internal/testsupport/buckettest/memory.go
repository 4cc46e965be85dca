// Package buckettest has buckets for tests: one in memory, a real S3 server on loopback, and a proxy that injects faults.
package buckettest

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// Op is a method of bucket.Bucket.
type Op string

// The methods of bucket.Bucket.
const (
	Put    Op = "put"
	Create Op = "create"
	Get    Op = "get"
	List   Op = "list"
	Delete Op = "delete"
)

// Call describes a call to a hook.
type Call struct {
	// N counts all calls, from 1.
	N  int
	Op Op
	// Name is the object, or the directory of a List.
	Name string
	// Size is the number of bytes to be written.
	Size int64
}

// Fault says what happens to a call of a Memory. The zero value lets it succeed.
type Fault struct {
	// Delay passes first, unless the context ends.
	Delay time.Duration
	// Err is returned. The call has no effect, unless After or Late is set.
	Err error
	// After lets the call take effect before it returns Err.
	After bool
	// Late lets a Put, Create or Delete that returns Err take effect at the next LandLate.
	Late bool
}

// Counters count calls, including those that fail, and the bytes of objects.
type Counters struct {
	Puts, Creates, Gets, Lists, Deletes int
	BytesWritten, BytesRead             int64
}

// Calls returns the number of all calls.
func (c Counters) Calls() int { return c.Puts + c.Creates + c.Gets + c.Lists + c.Deletes }

func (c *Counters) count(op Op) {
	*map[Op]*int{Put: &c.Puts, Create: &c.Creates, Get: &c.Gets, List: &c.Lists, Delete: &c.Deletes}[op]++
}

type object struct {
	data     []byte // never modified
	modified time.Time
}

// Memory is a bucket.Bucket in memory. It starts no goroutine, so it works under testing/synctest.
type Memory struct {
	mu       sync.Mutex
	objects  map[string]object
	hook     func(Call) Fault
	late     []func() error
	calls    int
	counters Counters
	// unreadable has the bad bytes of each object.
	unreadable map[string][]int64
}

// NewMemory returns an empty bucket.
func NewMemory() *Memory { return &Memory{objects: map[string]object{}} }

// SetHook sets the function that is called at the start of each call; nil removes it. It runs in the caller's
// goroutine without a lock, so it may block or use the bucket.
func (m *Memory) SetHook(hook func(Call) Fault) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.hook = hook
}

// LandLate applies the calls with Fault.Late in their order, and returns their number.
func (m *Memory) LandLate() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	late := m.late
	m.late = nil
	for _, effect := range late {
		_ = effect() // its caller has gone
	}
	return len(late)
}

// Counters returns the counters since the last ResetCounters.
func (m *Memory) Counters() Counters {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.counters
}

// ResetCounters sets the counters to zero. Call.N continues.
func (m *Memory) ResetCounters() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.counters = Counters{}
}

// Names returns the sorted names of all objects. Like Object, SetObject and Clone, it bypasses the hook and the counters.
func (m *Memory) Names() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Sorted(maps.Keys(m.objects))
}

// Object returns a copy of an object, or nil if it does not exist.
func (m *Memory) Object(name string) []byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	return bytes.Clone(m.objects[name].data)
}

// SetObject replaces an object, or deletes it if data is nil.
func (m *Memory) SetObject(name string, data []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if data == nil {
		delete(m.objects, name)
		return
	}
	m.objects[name] = object{bytes.Clone(data), time.Now()}
}

// SetUnreadable makes each Get that includes a byte of an object fail with bucket.ErrUnreadable, like a bad sector.
func (m *Memory) SetUnreadable(name string, offset int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.unreadable == nil {
		m.unreadable = map[string][]int64{}
	}
	m.unreadable[name] = append(m.unreadable[name], offset)
}

// ClearUnreadable undoes all calls of SetUnreadable.
func (m *Memory) ClearUnreadable() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.unreadable = nil
}

// Clone returns an independent bucket with the same objects.
func (m *Memory) Clone() *Memory {
	m.mu.Lock()
	defer m.mu.Unlock()
	return &Memory{objects: maps.Clone(m.objects)}
}

// call runs effect under the lock, if and when the hook says so.
func (m *Memory) call(ctx context.Context, c Call, effect func() error) error {
	m.mu.Lock()
	m.calls++
	c.N = m.calls
	m.counters.count(c.Op)
	hook := m.hook
	m.mu.Unlock()
	var fault Fault
	if hook != nil {
		fault = hook(c)
	}
	if fault.Delay > 0 {
		_ = wait.Sleep(ctx, fault.Delay)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	err := fault.Err
	switch {
	case err == nil:
		if err = context.Cause(ctx); err == nil {
			err = effect()
		}
	case fault.After:
		_ = effect() // the reply is lost
	case fault.Late && c.Op != Get && c.Op != List:
		m.late = append(m.late, effect)
	}
	if err != nil {
		return fmt.Errorf("%s %s: %w", c.Op, c.Name, err)
	}
	return nil
}

// Put implements bucket.Bucket.
func (m *Memory) Put(ctx context.Context, name string, data []byte) error {
	return m.store(ctx, Put, name, data)
}

// Create implements bucket.Bucket.
func (m *Memory) Create(ctx context.Context, name string, data []byte) error {
	return m.store(ctx, Create, name, data)
}

func (m *Memory) store(ctx context.Context, op Op, name string, data []byte) error {
	if err := bucket.CheckName(name); err != nil {
		return err
	}
	data = append([]byte{}, data...)
	return m.call(ctx, Call{Op: op, Name: name, Size: int64(len(data))}, func() error {
		if _, ok := m.objects[name]; ok && op == Create {
			return bucket.ErrExists
		}
		m.objects[name] = object{data, time.Now()}
		m.counters.BytesWritten += int64(len(data))
		return nil
	})
}

// Get implements bucket.Bucket.
func (m *Memory) Get(ctx context.Context, dst []byte, name string, offset, length int64) ([]byte, error) {
	if err := bucket.CheckRange(name, offset, length); err != nil {
		return dst, err
	}
	var data []byte
	err := m.call(ctx, Call{Op: Get, Name: name}, func() error {
		o, ok := m.objects[name]
		if !ok {
			return bucket.ErrNotFound
		}
		if slices.ContainsFunc(m.unreadable[name], func(bad int64) bool { return bad >= offset && bad-offset < length }) {
			return bucket.ErrUnreadable
		}
		data = o.data[min(offset, int64(len(o.data))):]
		data = data[:min(length, int64(len(data)))]
		m.counters.BytesRead += int64(len(data))
		return nil
	})
	if err != nil {
		return dst, err
	}
	return append(dst, data...), nil
}

// List implements bucket.Bucket. It reports names in descending order, which is repeatable and exposes callers that
// expect them to be sorted.
func (m *Memory) List(ctx context.Context, dir string, recursive bool, f func(bucket.Object) error) error {
	if err := bucket.CheckDir(dir); err != nil {
		return err
	}
	found := map[string]bucket.Object{}
	err := m.call(ctx, Call{Op: List, Name: dir}, func() error {
		for name, o := range m.objects {
			rest, ok := strings.CutPrefix(name, dir)
			if !ok {
				continue
			}
			if sub, _, nested := strings.Cut(rest, "/"); nested && !recursive {
				found[dir+sub+"/"] = bucket.Object{Name: dir + sub + "/"}
			} else {
				found[name] = bucket.Object{Name: name, Size: int64(len(o.data)), Modified: o.modified}
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(found))) {
		if err := f(found[name]); err != nil {
			return err
		}
	}
	return nil
}

// ListAfter implements bucket.Bucket. Hooks and counters see it as a List.
func (m *Memory) ListAfter(ctx context.Context, dir, after string, f func(bucket.Object) error) error {
	return m.List(ctx, dir, false, func(o bucket.Object) error {
		if strings.HasSuffix(o.Name, "/") || o.Name <= dir+after {
			return nil
		}
		return f(o)
	})
}

// Delete implements bucket.Bucket.
func (m *Memory) Delete(ctx context.Context, name string) error {
	if err := bucket.CheckName(name); err != nil {
		return err
	}
	return m.call(ctx, Call{Op: Delete, Name: name}, func() error {
		delete(m.objects, name)
		return nil
	})
}
