package cluster

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
)

// AddWorker starts one more worker and returns its name, such as "worker-2". Kill, Signal and StartRole take that name.
// Restart does not start it again.
func (c *Cluster) AddWorker(ctx context.Context) (string, error) {
	others, err := filepath.Glob(filepath.Join(c.opt.Dir, "conf", "worker-*.yaml"))
	if err != nil {
		return "", err
	}
	port, err := freeport.Find(2)
	if err != nil {
		return "", err
	}
	name := fmt.Sprintf("worker-%d", len(others)+1)
	config := fmt.Sprintf("name: %s\nlisten: 127.0.0.1:%d\nadmin-listen: 127.0.0.1:%d\nmetaservers: [%s]\nidentity-dir: %q\n",
		name, port, port+1, strings.Join(c.Meta, ", "), filepath.Join(c.opt.Dir, "identity"))
	if err := os.WriteFile(filepath.Join(c.opt.Dir, "conf", name+".yaml"), []byte(config), 0o600); err != nil {
		return "", err
	}
	return name, c.StartRole(ctx, name)
}
