package socket

import (
	"bytes"
	"errors"
	"io"
	"syscall"
	"testing"
	"unsafe"
)

// pair returns two connected sockets that do not block.
func pair(t *testing.T) (a, b uintptr) {
	t.Helper()
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_NONBLOCK|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = errors.Join(syscall.Close(fds[0]), syscall.Close(fds[1])) })
	return uintptr(fds[0]), uintptr(fds[1])
}

func TestTransfers(t *testing.T) {
	a, b := pair(t)
	got := make([]byte, 2*shortMax)
	if _, err := Read(b, got); !errors.Is(err, syscall.EAGAIN) {
		t.Errorf("nothing to read: %v", err)
	}
	if n, err := Write(a, []byte("one")); n != 3 || err != nil {
		t.Errorf("write: %d, %v", n, err)
	}
	pieces := []syscall.Iovec{{Base: unsafe.StringData(" two"), Len: 4}, {Base: unsafe.StringData(" three"), Len: 6}}
	if n, err := Writev(a, pieces); n != 10 || err != nil {
		t.Errorf("writev: %d, %v", n, err)
	}
	if n, err := Read(b, got[:100]); string(got[:n]) != "one two three" || err != nil {
		t.Errorf("read: %q, %v", got[:n], err)
	}
	if err := syscall.Shutdown(int(a), syscall.SHUT_WR); err != nil {
		t.Fatal(err)
	}
	if _, err := Read(b, got[:100]); !errors.Is(err, io.EOF) {
		t.Errorf("read after the end: %v", err)
	}
	if _, err := Write(a, []byte("x")); !errors.Is(err, syscall.EPIPE) {
		t.Errorf("write after the end: %v", err)
	}
}

// TestLong: long transfers are the same ones, and a full socket says so; also in the way that the race detector has replaced.
func TestLong(t *testing.T) {
	type transfer func(uintptr, []byte) (int, error)
	for what, ways := range map[string][2]transfer{"as built": {Read, Write}, "plain": {readNow, writeNow}} {
		a, b := pair(t)
		all := bytes.Repeat([]byte("0123456789abcdef"), 64<<10)
		var got []byte
		buf := make([]byte, 2*shortMax)
		for sent, full := 0, 0; len(got) < len(all); {
			n, err := ways[1](a, all[sent:])
			sent += n
			if err == nil && sent < len(all) {
				continue // until it is full
			}
			full++
			if sent < len(all) && !errors.Is(err, syscall.EAGAIN) || full > len(all) {
				t.Fatalf("%s: write after %d bytes: %v", what, sent, err)
			}
			if n, err = ways[0](b, buf); err != nil {
				t.Fatalf("%s: read after %d of %d bytes: %v", what, len(got), len(all), err)
			}
			got = append(got, buf[:n]...)
		}
		if !bytes.Equal(got, all) {
			t.Errorf("%s: other bytes arrived", what)
		}
	}
}
