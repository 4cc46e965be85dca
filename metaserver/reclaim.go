package metaserver

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// RecoveryMark returns the path of an empty file in an identity directory. While it exists and the machine has no
// certificate, a metaserver that finds the metadata of the cluster gives its machine the place of the one with its name. It
// also replaces a certificate authority that it cannot unseal. It then removes the file.
func RecoveryMark(identityDir string, cluster [16]byte) string {
	return filepath.Join(identityDir, fmt.Sprintf("recover-%x", cluster))
}

// reclaims reports whether this machine is recovering the cluster of the term.
func (t *term) reclaims() bool {
	id := t.s.o.Identity
	if id.Dir() == "" || id.Holder().ID != "" {
		return false
	}
	_, err := os.Lstat(RecoveryMark(id.Dir(), t.topology.Cluster()))
	return err == nil
}

// reclaim obtains the certificate of a machine that recovers the cluster.
func (t *term) reclaim(ctx context.Context) error {
	id := t.s.o.Identity
	r, err := trust.NewRequest(t.s.cfg.Name)
	if err != nil {
		return err
	}
	from, _, _ := net.SplitHostPort(t.s.cfg.advertised())
	ctx = metastore.WithEntry(ctx, &metastore.Entry{TimeUnixMs: r.GetTimeUnixMs(), Caller: "machine " + r.GetName(), Address: from, Call: "Join", Request: "{}"})
	signed, err := t.credentials.Reclaim(ctx, &auth.CertificateRequest{Name: r.GetName(), CSR: r.GetRequest(), Time: t.s.o.Identity.Now(), From: from})
	if err == nil {
		err = r.Save(id.Dir(), clusterview.Joined(t.topology.Cluster(), t.credentials.State(), signed))
	}
	if err != nil && !metastore.Final(err) {
		return &blocker{text: fmt.Sprintf("this machine cannot sign its certificate: %v", err)}
	}
	if err != nil {
		return err
	}
	t.s.log.Warn("this machine has recovered the cluster", zap.String("machine", r.GetName()))
	return cmp.Or(id.Reload(), os.Remove(RecoveryMark(id.Dir(), t.topology.Cluster())))
}
