package dev

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"sync"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// retiring starts retire in the background. It returns a function that ends retire and waits for it.
func retiring(ctx context.Context, o *devOptions, stderr io.Writer) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := retire(ctx, o); err != nil && ctx.Err() == nil {
			fmt.Fprintf(stderr, "ashlar dev: a gateway of an earlier run is still on record (see ashlar gateway list): %v\n", err)
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}

// retire removes the gateways of an earlier run from the records, unless this run has them too. A metaserver refuses
// that until it knows that they are down. So retire repeats it, for devReady at most.
func retire(ctx context.Context, o *devOptions) error {
	ctx, cancel := context.WithTimeout(ctx, devReady)
	defer cancel()
	client, err := o.dial()
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // nothing is lost
	return untilDone(ctx, func(error) {}, func(ctx context.Context) error { return retireGateways(ctx, client.Admin(), o) })
}

func retireGateways(ctx context.Context, admin metav1.AdminClient, o *devOptions) error {
	current := map[string]bool{}
	for n := range o.gateways {
		current[gatewayName(n)] = true
	}
	list, err := admin.ListGateways(ctx, &metav1.ListGatewaysRequest{})
	if err != nil {
		return err
	}
	for _, g := range list.GetGateways() {
		// A configuration file shows that the gateway belonged to an earlier run of this cluster.
		if current[g.GetName()] || !exists(filepath.Join(o.dir, "conf", filepath.Base(g.GetName())+".yaml")) {
			continue
		}
		if _, err := admin.RemoveGateway(ctx, &metav1.RemoveGatewayRequest{Name: g.GetName()}); err != nil {
			return err
		}
	}
	return nil
}

// gatewayName returns the name of the gateway with index n, from 0 on.
func gatewayName(n int) string { return fmt.Sprintf("gateway-%d", n+1) }
