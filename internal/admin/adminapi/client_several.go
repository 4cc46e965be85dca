package adminapi

import (
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// failoverAfter is how long DialAny's client waits for a connection, or for a TLS handshake, before it tries the next console.
const failoverAfter = 4 * time.Second

// DialAny is Dial for several consoles of one cluster. A call moves on to the next if one does not respond, and keeps its
// request name. fingerprints is empty, has one entry for all consoles, or has one for each. The client is for daemons, so it
// ignores the environment's HTTP proxy.
func DialAny(addresses []string, token string, fingerprints []string) (*metaclient.Client, error) {
	if len(fingerprints) > 1 && len(fingerprints) != len(addresses) {
		return nil, fmt.Errorf("there are %d fingerprints for %d consoles: specify one for all, or one for each", len(fingerprints), len(addresses))
	}
	connectMax := failoverAfter
	if len(addresses) == 1 {
		connectMax = 0
	}
	var order []string
	clients := map[string]*client{}
	for i, address := range addresses {
		fingerprint := ""
		if len(fingerprints) > 0 {
			fingerprint = fingerprints[i%len(fingerprints)]
		}
		c, hostPort, err := newClient(address, token, fingerprint, connectMax, nil)
		if err != nil {
			return nil, err
		}
		order = append(order, hostPort)
		clients[hostPort] = c
	}
	return dialThrough(order, func(
		ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, _ grpc.UnaryInvoker, _ ...grpc.CallOption,
	) error {
		c := clients[strings.TrimPrefix(conn.Target(), "passthrough:///")]
		if c == nil || method == metav1.Node_ShowReservations_FullMethodName { // the probe for the active metaserver
			return status.Errorf(codes.Unavailable, "%s is not a console", conn.Target())
		}
		return c.invoke(ctx, method, request, reply, nil, nil)
	})
}
