// Package freeport finds ports for the servers that tests start, when an address must be known before the server
// listens or must survive a restart.
//
// A port that the kernel chose (":0") is unsuitable: once it is closed, any outgoing connection may take it. This
// package uses ports below Linux's ephemeral range (net.ipv4.ip_local_port_range, 32768 and up).
package freeport

import (
	"errors"
	"math/rand/v2"
	"net"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
)

const low, high = 10000, 32000

// The search starts at a random port, since the tests of several packages run at once. It goes on behind the last
// port that it tried.
var (
	start  = rand.IntN(high - low)
	looked atomic.Int64
)

// Find returns the first of n consecutive free ports of 127.0.0.1. A second call in the process returns others, even
// if no server listens on the first ones yet.
func Find(n int) (int, error) {
	for range (high - low) / n {
		before := int(looked.Add(int64(n))) - n
		if p := low + (start+before)%(high-low); p+n <= high && claim(p, n) && free(p, n) {
			return p, nil
		}
	}
	return 0, errors.New("no free ports")
}

// blockLen is the number of ports that a process claims at a time.
const blockLen = 100

// claims holds a listener for each block of ports that this process has claimed, by block number.
var claims struct {
	sync.Mutex
	blocks map[int]net.Listener
}

// claim reserves the blocks of n ports from p on for this process, and reports whether it could. Otherwise another
// test process could take a port before its server starts, or while the server restarts.
//
// A claim is an abstract Unix socket. Like a port, it belongs to the network namespace and is released on exit.
func claim(p, n int) bool {
	claims.Lock()
	defer claims.Unlock()
	if claims.blocks == nil {
		claims.blocks = map[int]net.Listener{}
	}
	for block := p / blockLen; block <= (p+n-1)/blockLen && runtime.GOOS == "linux"; block++ {
		if claims.blocks[block] != nil {
			continue
		}
		l, err := net.Listen("unix", claimName(block))
		if err != nil {
			return false
		}
		claims.blocks[block] = l
	}
	return true
}

func claimName(block int) string { return "@ashlar-freeport-" + strconv.Itoa(block) }

func free(p, n int) bool {
	for i := range n {
		l, err := net.Listen("tcp", address(p+i))
		if err != nil {
			return false
		}
		_ = l.Close()
	}
	return true
}

func address(p int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(p)) }

// Address returns a free address of 127.0.0.1.
func Address(t testing.TB) string {
	t.Helper()
	p, err := Find(1)
	if err != nil {
		t.Fatal(err)
	}
	return address(p)
}
