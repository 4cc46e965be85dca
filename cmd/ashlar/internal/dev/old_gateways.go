package dev

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"sync"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// startGatewayCleanup starts cleanUpGateways in the background. It returns a function that ends it and waits for it.
func startGatewayCleanup(ctx context.Context, o *options, stderr io.Writer) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := cleanUpGateways(ctx, o); err != nil && ctx.Err() == nil {
			fmt.Fprintf(stderr, "ashlar dev: a gateway from an earlier run is still registered (see ashlar gateway list): %v\n", err)
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}

// cleanUpGateways removes the gateways of an earlier run from the records, unless this run has them too. A metaserver refuses
// that until it knows that they are down. So cleanUpGateways repeats it, for readyTimeout at most.
func cleanUpGateways(ctx context.Context, o *options) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	client, err := o.dial()
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // nothing is lost
	return retryUntilReady(ctx, func(error) {}, func(ctx context.Context) error { return removeOldGateways(ctx, client.Admin(), o) })
}

func removeOldGateways(ctx context.Context, admin metav1.AdminClient, o *options) error {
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
