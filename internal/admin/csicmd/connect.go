package csicmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// tokenEnv names the environment variable with the token.
const tokenEnv = "ASHLAR_TOKEN"

// changesMax and readsMax bound the requests in flight; the others wait their turn in the driver. The metaserver makes one
// change at a time, and a console serves 32 requests. With more, requests time out in their queues and are sent again.
const changesMax, readsMax = 12, 8

// clusterFlags say how the controller reaches the cluster.
type clusterFlags struct{ api, fingerprint, meta, tokenFile string }

// token returns the current token, or nil if none is configured.
func (f clusterFlags) token() (*trust.Invitation, error) {
	source := "$" + tokenEnv
	text := os.Getenv(tokenEnv)
	if f.tokenFile != "" {
		content, err := format.ReadFile(f.tokenFile, format.SmallFileMax)
		if err != nil {
			return nil, fmt.Errorf("--token-file: %w", err)
		}
		source = "--token-file: " + f.tokenFile
		if text, err = format.DecodeText(content); err != nil {
			return nil, fmt.Errorf("%s %w", source, err)
		}
	} else if text == "" {
		return nil, nil //nolint:nilnil // an open cluster needs no token
	}
	token, err := trust.ParseInvitation(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", source, err)
	}
	return token, nil
}

func tokenText(token *trust.Invitation) string {
	if token == nil {
		return ""
	}
	return token.String()
}

func splitList(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' })
}

// dial returns a client that uses token, which may be nil.
func (f clusterFlags) dial(token *trust.Invitation, log *zap.Logger) (*metaclient.Client, error) {
	if consoles := splitList(f.api); len(consoles) > 0 {
		client, err := adminapi.DialAny(consoles, tokenText(token), splitList(f.fingerprint))
		if err != nil {
			return nil, fmt.Errorf("--api: %w", err)
		}
		return client, nil
	}
	addresses := splitList(f.meta)
	o := metaclient.Options{Log: log}
	if token != nil {
		o.Identity = trust.User(token)
		if len(addresses) == 0 {
			addresses = token.Metaservers
		}
	}
	if len(addresses) == 0 {
		return nil, errors.New("the controller needs a cluster: specify --token-file with the token of an operator (ashlar user create), " +
			"or --api or --meta for an open cluster")
	}
	client, err := metaclient.Dial(addresses, o)
	if err != nil {
		return nil, fmt.Errorf("--meta: %w", err)
	}
	return client, nil
}

// connection sends calls to the cluster with the current token. Kubernetes replaces the file when its Secret changes.
type connection struct {
	flags clusterFlags
	log   *zap.Logger
	// changes and reads are semaphores.
	changes, reads chan struct{}
	mu             struct {
		sync.Mutex
		token  string
		client *metaclient.Client
	}
}

func connect(f clusterFlags, log *zap.Logger) (*connection, error) {
	c := &connection{flags: f, log: log, changes: make(chan struct{}, changesMax), reads: make(chan struct{}, readsMax)}
	token, err := f.token()
	if err != nil {
		return nil, err
	}
	c.mu.token = tokenText(token)
	c.mu.client, err = f.dial(token, log)
	return c, err
}

// current returns the client for the token in the file. It keeps the last one while the file has no valid token.
func (c *connection) current() *metaclient.Client {
	token, err := c.flags.token()
	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil && tokenText(token) != c.mu.token {
		var next *metaclient.Client
		if next, err = c.flags.dial(token, c.log); err == nil {
			_ = c.mu.client.Close() // its calls fail, and the sidecars retry them
			c.mu.token = tokenText(token)
			c.mu.client = next
			c.log.Info("using a new token")
		}
	}
	if err != nil {
		c.log.Warn("continuing with the previous token", zap.Error(err))
	}
	return c.mu.client
}

// Invoke implements grpc.ClientConnInterface.
func (c *connection) Invoke(ctx context.Context, method string, request, reply any, opts ...grpc.CallOption) error {
	slots := c.changes
	if right := trust.Method(method, request); right != nil && right.Least == trust.Viewer {
		slots = c.reads
	}
	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
	case <-ctx.Done():
		return status.Errorf(codes.Unavailable, "the cluster is still busy with %d earlier requests: see ashlar cluster status", cap(slots))
	}
	return c.current().Conn().Invoke(ctx, method, request, reply, opts...)
}

// NewStream implements grpc.ClientConnInterface.
func (c *connection) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	return c.current().Conn().NewStream(ctx, desc, method, opts...)
}

func (c *connection) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	_ = c.mu.client.Close() // the process exits
}
