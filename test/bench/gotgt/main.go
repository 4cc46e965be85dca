// Command gotgt runs the iSCSI engine of github.com/gostor/gotgt over memory, as a baseline for the gateway's own engine.
// "make bench NAME=engine" starts it in a network namespace. It is not part of the product.
//
// When it serves it prints "ready iscsi://127.0.0.1:PORT/IQN/0" on stdout. SIGTERM ends it. That engine listens on all
// addresses of the machine without authentication: run it where no other machine can reach it.
package main

import (
	"context"
	"flag"
	"fmt"
	"net/netip"
	"os"

	"github.com/gostor/gotgt/pkg/api"

	"github.com/ashlar-storage/ashlar/gateway/gotgt"
	"github.com/ashlar-storage/ashlar/storage/ram"
)

const name = "iqn.2026-11.dev.ashlar:gotgtram"

func main() {
	var portal netip.AddrPort
	flag.TextVar(&portal, "portal", netip.MustParseAddrPort("127.0.0.1:3260"), "`IP:PORT` at which hosts log in")
	mib := flag.Int64("mib", 256, "size of the logical unit in MiB")
	flag.Parse()
	err := gotgt.Serve(context.Background(), portal, name, store{ram.New(*mib << 20)}, func() {
		fmt.Fprintf(os.Stdout, "ready iscsi://%s/%s/0\n", portal, name)
	})
	if err != nil {
		fmt.Fprintln(os.Stderr, "gotgt:", err)
		os.Exit(1)
	}
}

// store is a ram.Store with the interface of gotgt. It returns newly allocated memory for each read.
type store struct{ mem *ram.Store }

// Open and the other methods implement api.BackingStore.
func (store) Open(*api.SCSILu, string) error { return nil }
func (store) Close(*api.SCSILu) error        { return nil }
func (store) Init(*api.SCSILu, string) error { return nil }
func (store) Exit(*api.SCSILu) error         { return nil }
func (s store) Size(*api.SCSILu) uint64      { return uint64(s.mem.Size()) }

func (s store) Read(off, n int64) ([]byte, error) {
	b := make([]byte, n)
	return b, s.mem.ReadAt(b, off)
}

func (s store) Write(b []byte, off int64) error      { return s.mem.WriteAt(b, off) }
func (store) DataSync(int64, int64) error            { return nil }
func (store) DataAdvise(int64, int64, uint32) error  { return nil }
func (store) Unmap([]api.UnmapBlockDescriptor) error { return nil }
