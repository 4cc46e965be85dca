package dev

import (
	"context"
	"fmt"
	"io"
	"net"
	"sync"

	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/console"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// showing starts the console of a dev cluster on loopback, and prints its address. It returns a function that ends the
// console and waits for it. The cluster runs without a console too.
func showing(ctx context.Context, o *devOptions, stderr io.Writer) (end func()) {
	_, port, _ := net.SplitHostPort(mustAddPort(o.meta, portConsole))
	id, err := trust.Open(o.identityDir(), trust.Metaserver, nil)
	var c *console.Console
	if err == nil {
		c, err = console.Listen(console.Options{Listen: net.JoinHostPort("127.0.0.1", port), Metaservers: o.metaAddresses(), Identity: id})
	}
	if err != nil {
		fmt.Fprintf(stderr, "ashlar dev: there is no console: %v\n", err)
		return func() {}
	}
	fmt.Fprintf(stderr, "ashlar dev: console %s\n", c.URL())
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := c.Run(ctx); err != nil {
			fmt.Fprintf(stderr, "ashlar dev: the console has ended: %v\n", err)
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}
