// Command rounds is a verified load for the test VM. Unlike repeated runs of fio it never pauses, so I/O is in flight
// whenever something happens to the guest.
//
//	rounds FILE COUNTER STOP
//
// Each round reads every block of the first 2 MiB of FILE, compares it with the previous round, and overwrites it. COUNTER
// has the last complete round, initially 0. Once the file STOP exists, the command verifies that round and exits.
package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
)

const size, block, workers = 2 << 20, 16 << 10, 8

func main() {
	if len(os.Args) != 4 {
		fmt.Fprintln(os.Stderr, "usage: rounds FILE COUNTER STOP")
		os.Exit(2)
	}
	if err := run(os.Args[1], os.Args[2], os.Args[3]); err != nil {
		fmt.Fprintln(os.Stderr, "rounds:", err)
		os.Exit(1)
	}
}

func run(path, counter, stop string) error {
	text, err := os.ReadFile(counter)
	if err != nil {
		return err
	}
	done, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|syscall.O_DIRECT, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	buffers, err := syscall.Mmap(-1, 0, workers*block, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	if err != nil {
		return err
	}
	for ; ; done++ {
		_, err := os.Stat(stop)
		write := err != nil
		var wg sync.WaitGroup
		errs := make([]error, workers)
		for w := range workers {
			wg.Go(func() { errs[w] = pass(f, buffers[w*block:][:block], w, done, write) })
		}
		wg.Wait()
		if err := errors.Join(errs...); err != nil || !write {
			return err
		}
		if err := errors.Join(os.WriteFile(counter+".new", fmt.Appendln(nil, done+1), 0o600), os.Rename(counter+".new", counter)); err != nil {
			return err
		}
	}
}

// pass verifies a worker's blocks against the round done, and then writes the next one if write is set.
func pass(f *os.File, buffer []byte, worker, done int, write bool) error {
	var want [block]byte
	for at := int64(worker * block); at < size; at += workers * block {
		if done > 0 {
			if _, err := f.ReadAt(buffer, at); err != nil {
				return err
			}
			fill(want[:], done, at)
			if !bytes.Equal(buffer, want[:]) {
				return fmt.Errorf("the block at %d differs from round %d, and begins with %q", at, done, buffer[:16])
			}
		}
		if write {
			fill(buffer, done+1, at)
			if _, err := f.WriteAt(buffer, at); err != nil {
				return err
			}
		}
	}
	return nil
}

// fill makes a block repeat its round and its offset.
func fill(b []byte, round int, at int64) {
	for n := copy(b, fmt.Sprintf("%7d %7d\n", round, at)); n < len(b); n *= 2 {
		copy(b[n:], b[:n])
	}
}
