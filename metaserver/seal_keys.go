package metaserver

import (
	"context"
	"errors"
	"os"
	"slices"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/notify"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
	"github.com/ashlar-storage/ashlar/metaserver/internal/sealkey"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// sealedTables describes all sealed records, in the order in which their secrets should be changed. Repositories come before
// CHAP secrets, because they get a copy of the new ones.
func sealedTables() []seal.Table {
	return slices.Concat(auth.SealedTables(), jobs.SealedTables(), notify.SealedTables(), catalog.SealedTables())
}

// configuredKey returns the content of seal-key-file or, without that setting, the key that the machine received when it
// joined. Its Seal is nil if there is neither.
func (s *Server) configuredKey() (recoverykey.Key, error) {
	cfg := s.cfg
	file := trust.SealKeyFile(s.o.Identity.Dir())
	if _, err := os.Stat(file); err == nil && cfg.SealKeyFile == "" && s.o.Identity.Dir() != "" {
		cfg.SealKeyFile = file
	}
	return cfg.sealKey()
}

// opener returns a Sealer that opens with every key of this machine, or nil if it has none.
func (s *Server) opener() (*seal.Sealer, error) {
	configured, err := s.configuredKey()
	if err != nil || configured.Seal == nil {
		return nil, err
	}
	keys := configured.Earlier
	local, err := trust.ReadSealKeys(s.o.Identity.Dir(), s.o.Identity.State().GetClusterId())
	if err == nil && local != nil {
		keys = slices.Concat(keys, [][]byte{local.GetSecret()}, local.GetPendingSecrets(), local.GetEarlierSecrets())
	}
	return seal.New(configured.Seal, keys...)
}

// warnOfSealKey logs a warning if all users of the machine can read the seal key.
func (s *Server) warnOfSealKey() {
	if err := trust.CheckSealKeyMode(s.cfg.SealKeyFile); err != nil {
		s.log.Warn("seal-key-file is not private", zap.Error(err))
	}
}

// openSealKeys chooses the seal key of the term.
func (t *term) openSealKeys(ctx context.Context, store *metastore.Store) error {
	configured, err := t.s.configuredKey()
	if err != nil {
		return &blocker{text: err.Error()}
	}
	dir := t.s.o.Identity.Dir()
	local, err := sealkey.Local(dir, t.topology.Cluster(), configured)
	if err != nil {
		return &blocker{text: err.Error()}
	}
	t.sealKeys, err = sealkey.Open(ctx, sealkey.Options{
		Store: store, Log: t.s.log, Cluster: t.topology.Cluster(), Dir: dir, Local: local, Configured: configured.Seal,
		AcceptLost: t.s.cfg.AcceptLostSecrets || t.reclaims(), Tables: sealedTables(),
	})
	if errors.Is(err, sealkey.ErrMissing) {
		return &blocker{text: err.Error()}
	}
	return err
}

// startSealKeys lets a replacement of the seal key continue.
func (t *term) startSealKeys(ctx context.Context) error {
	return t.sealKeys.Start(ctx, sealkey.Cluster{
		Credentials: t.credentials, Candidates: t.s.election.Candidates, Machines: t.inventory.Machines, EndTerm: t.election.End,
	})
}
