package setup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// The files recover*.go bring back a cluster that has lost all its system disks:
//
//  1. Choose the newest intact copy of the metadata on the disks (recover_copy.go), check the key (recover_key.go), and
//     look for the cluster at its old addresses (recover_running.go).
//  2. Write setup.json, the seal key, the file metaserver.RecoveryMark and machine.yaml.
//  3. Start an empty etcd, and restore the copy. The metaserver signs the machine's certificate (recover_restore.go).
//  4. Wait for the daemons, print the join commands and the lost secrets (recover_finish.go), and remove setup.json.
//
// Invariants:
//
//  1. No chunkserver runs, and no other machine is accepted, before the machine has its certificate. Until then the
//     command can therefore start again from step 1, also with another key. Afterwards it continues at step 4.
//  2. Nothing is deleted from a disk that has data, not even by a reset.
//  3. A key that does not fit is an error. Secrets are given up only if there is no key, or with Options.Force.

// RecoverOptions are the options of a recovery.
type RecoverOptions struct {
	// KeyFile is a recovery key file or a seal key. MetadataFile is a metadata backup. Both are optional.
	KeyFile, MetadataFile string
	// Confirm is called after all checks, and before the first change. An error ends the command.
	Confirm func(*RecoverySummary) error
}

// RecoverySummary says what a recovery is about to do.
type RecoverySummary struct {
	// Machine is the name that this machine gets. Disks are its disks, as in Options.
	Machine string
	Disks   []string
	// Time is that of the metadata, or zero if an external etcd still has it.
	Time time.Time
	// Others are the machines that have to join afterwards, and Metaservers those of them with that role.
	Others, Metaservers []string
	// KeyLost means that the secrets are given up.
	KeyLost bool
	// Restored means that an interrupted recovery has already restored the metadata.
	Restored bool
}

func (r *run) summarize(name string, rec *recovery) *RecoverySummary {
	s := &RecoverySummary{Machine: name, Disks: r.Disks, Time: rec.Time, KeyLost: rec.KeyLost}
	for _, m := range rec.Others {
		s.Others = append(s.Others, m.Name)
		if slices.Contains(m.Roles, string(trust.Metaserver)) {
			s.Metaservers = append(s.Metaservers, m.Name)
		}
	}
	return s
}

// recovery is the part of the journal that step 4 needs.
type recovery struct {
	Cluster [16]byte `json:"cluster"`
	// Time is that of the metadata, or zero if an external etcd still had it.
	Time time.Time `json:"time"`
	// Others are the machines that have to join.
	Others []lostMachine `json:"others,omitempty"`
	// KeyLost means that the cluster has a new seal key.
	KeyLost bool `json:"key_lost,omitempty"`
	// Next is as in Result.
	Next []string `json:"next,omitempty"`
}

// lostMachine is another machine of the cluster.
type lostMachine struct {
	Name  string   `json:"name"`
	Roles []string `json:"roles"`
}

// recoveryPlan is a recovery that has passed its checks.
type recoveryPlan struct {
	plan
	recovery
	source *metadataCopy
	// sealKey is nil if it is lost.
	sealKey *recoverykey.Key
}

// recoverCluster runs or continues a recovery.
func (r *run) recoverCluster(ctx context.Context) error {
	switch j := r.journal; {
	case j == nil && r.current != nil:
		return r.revisitRecovered(ctx)
	case j == nil:
	case j.Recovery == nil || r.Recover == nil:
		return fmt.Errorf(`the setup of this machine is unfinished: run "%s" again, or undo it with "ashlar setup --reset"`, j.Command)
	case r.current != nil && identity(r.current).Machine().ID != "":
		return r.continueRecovery(ctx)
	}
	p, err := r.planRecovery(ctx)
	if err != nil {
		return err
	}
	r.Note("All checks have passed. Recovering: %s", r.command())
	if err := r.applyRecovery(ctx, p); err != nil {
		return r.unfinished(err)
	}
	return r.unfinished(r.finishRecovery(ctx, p.cfg))
}

// continueRecovery takes the last steps on a machine that has its certificate.
func (r *run) continueRecovery(ctx context.Context) error {
	summary := r.summarize(r.current.Name, r.journal.Recovery)
	summary.Restored = true
	if err := r.Recover.Confirm(summary); err != nil {
		return err
	}
	r.Note("Continuing the unfinished recovery: %s", r.journal.Command)
	return r.unfinished(r.finishRecovery(ctx, r.current))
}

// revisitRecovered handles a machine that is set up.
func (r *run) revisitRecovered(ctx context.Context) error {
	if err := r.checkOwnDisks(ctx); err != nil {
		return err
	}
	return r.revisit(ctx)
}

// checkOwnDisks refuses the disks of another cluster on a machine that is set up.
func (r *run) checkOwnDisks(ctx context.Context) error {
	own := ownClusterID(r.current)
	for _, d := range r.host.Identify(ctx, r.Disks) {
		if !bytes.Equal(d.Cluster[:], own) {
			return fmt.Errorf(`%s is a disk of cluster %x, but this machine is set up in another one: undo that with "ashlar setup --reset", `+
				"which keeps this disk as it is, and run this command again", d.Path, d.Cluster)
		}
	}
	return nil
}

// planRecovery makes all checks. It changes nothing, but replays the logs of the disks' file systems.
func (r *run) planRecovery(ctx context.Context) (*recoveryPlan, error) {
	p := &recoveryPlan{plan: plan{cfg: machine.Default()}}
	if err := r.checkUnrecovered(p.cfg); err != nil {
		return nil, err
	}
	if err := r.readDiskKey(ctx, p); err != nil {
		return nil, err
	}
	r.Note("Reading the metadata on the disks")
	found, err := r.recoveryDisks(ctx)
	if err != nil {
		return nil, err
	}
	p.Cluster = found[0].Cluster
	if j := r.journal; j != nil && j.Recovery.Cluster != p.Cluster {
		return nil, fmt.Errorf(`this machine has begun to recover another cluster: run "%s" again, or undo it with "ashlar setup --reset"`, j.Command)
	}
	if err := r.checkBeforeReplay(ctx, found); err != nil {
		return nil, err
	}
	if p.source, err = r.chooseCopy(ctx, found); err != nil {
		return nil, err
	}
	p.Time = p.source.Time
	own, err := r.formerSelf(p.source.BackupInfo, found)
	if err != nil {
		return nil, err
	}
	r.Note("These are disks of machine %s of cluster %x, with metadata from %s", own.Name, p.Cluster, utc(p.Time))
	if err := r.checkClusterGone(ctx, p.source.BackupInfo); err != nil {
		return nil, err
	}
	r.Note("Checking this machine")
	if err := r.describeRecovered(ctx, p, own, found); err != nil {
		return nil, err
	}
	if err := r.checkRecoveryEtcd(ctx, p); err != nil {
		return nil, err
	}
	if err := cmp.Or(p.cfg.Validate(), checkDataDir(p.cfg.Dir), r.checkNetwork(ctx, &p.plan)); err != nil {
		return nil, err
	}
	if err := r.chooseKey(ctx, p); err != nil {
		return nil, err
	}
	return p, r.confirmRecovery(ctx, p)
}

// describeRecovered completes the configuration with the settings that the machine had.
func (r *run) describeRecovered(ctx context.Context, p *recoveryPlan, own *metaserver.BackupMachine, found []disks.Found) error {
	warning, err := checkOwnClock(time.Now())
	if err != nil {
		return err
	}
	r.warn(warning)
	cfg := p.cfg
	p.name = own.Name
	cfg.Zone = own.Former.GetZone()
	cfg.Address = own.Address
	if err := r.describeMachine(ctx, &p.plan, false); err != nil {
		return err
	}
	if err := r.inherit(cfg, own.Former); err != nil {
		return err
	}
	if !own.Former.GetUnannounced() && announced(cfg) {
		p.Next = hostAdvice(own.Former.GetPortals(), portals(cfg))
	}
	var known []*metav1.KnownDisk
	for _, m := range p.source.Machines {
		known = append(known, m.Disks...)
		if m != own {
			p.Others = append(p.Others, newLostMachine(m))
		}
	}
	p.disks, err = r.host.Check(ctx, disks.Request{
		Paths: r.Disks, Format: r.Format, Erase: r.Erase, Encrypt: r.Encrypt, Pool: r.Pool, Systemd: r.service.Systemd,
		Cluster: p.Cluster[:], ClusterEncrypts: p.diskKey != nil, Former: formerDisks(known, own.Name),
	})
	if err != nil {
		return err
	}
	cfg.Disks = p.disks.Config()
	for _, warning := range p.disks.Warnings {
		r.warn(warning)
	}
	for _, id := range absentDisks(own, found) {
		r.warn(fmt.Sprintf("the disk of chunkserver %d of %s is not among the disks, and may have newer metadata. If it is intact, "+
			"ashlar disk add brings back its data afterwards", id, own.Name))
	}
	return nil
}

func newLostMachine(m *metaserver.BackupMachine) lostMachine {
	lost := lostMachine{Name: m.Name}
	for _, role := range m.Roles {
		lost.Roles = append(lost.Roles, string(role))
	}
	return lost
}

// checkUnrecovered refuses a machine with data that this recovery has not created. The seal key may have been put back.
func (r *run) checkUnrecovered(cfg *machine.Config) error {
	if r.isUncertifiedAttempt(cfg) {
		return nil
	}
	if hasDaemonData(cfg) || holdsData(filepath.Join(cfg.IdentityDir, "machine.pem")) {
		return checkUnused(cfg)
	}
	return nil
}

// recoveryDisks returns the named disks that hold data. There is at least one, and all are of one cluster.
func (r *run) recoveryDisks(ctx context.Context) ([]disks.Found, error) {
	found := r.host.Identify(ctx, r.Disks)
	for _, d := range found {
		if d.Cluster != found[0].Cluster {
			return nil, fmt.Errorf("%s and %s are disks of different clusters: name only the disks of one", found[0].Path, d.Path)
		}
	}
	if len(found) > 0 {
		return found, nil
	}
	if _, err := r.host.Check(ctx, disks.Request{Paths: r.Disks, Format: true, Erase: true, Systemd: r.service.Systemd}); err != nil {
		return nil, err
	}
	if found := r.host.Search(ctx); len(found) > 0 {
		return nil, fmt.Errorf("name the disks that hold the cluster's data: %s", diskFlags(found))
	}
	if paths := r.host.UnusedEncryptedDisks(ctx); len(paths) > 0 {
		return nil, fmt.Errorf("name the encrypted disks and the key of their cluster: %s --recovery-key-file FILE", pathFlags(paths))
	}
	return nil, errors.New("found no disk with the data of a cluster: mount the disks that you had given as directories, and name each disk with --disk")
}

// diskFlags returns the flags that name the disks of the first one's cluster.
func diskFlags(found []disks.Found) string {
	var line commandLine
	for _, d := range found {
		if d.Cluster == found[0].Cluster {
			line.add("disk", d.Path)
		}
	}
	return strings.Join(line, " ")
}

// pathFlags returns the flags that name some disks.
func pathFlags(paths []string) string {
	var line commandLine
	line.add("disk", paths...)
	return line.String()
}

// formerSelf returns the machine whose place this one takes: the one that had its disks.
func (r *run) formerSelf(b *metaserver.BackupInfo, found []disks.Found) (*metaserver.BackupMachine, error) {
	var names []string
	var owners []*metaserver.BackupMachine
	for _, m := range b.Machines {
		if len(absentDisks(m, found)) < len(m.Disks) {
			names = append(names, m.Name)
			owners = append(owners, m)
		}
	}
	switch n := slices.Index(names, r.Name); {
	case n >= 0:
		return owners[n], nil
	case len(owners) == 0:
		return nil, fmt.Errorf("the metadata from %s lists none of these disks: run this command on another machine of the cluster, and join this one afterwards",
			utc(b.Time))
	case len(owners) > 1:
		return nil, fmt.Errorf("these are disks of the machines %s: choose the one whose place this machine takes with --name", strings.Join(names, " and "))
	case r.Name != "":
		return nil, fmt.Errorf("these are disks of the machine %s, which keeps its name: leave out --name", names[0])
	}
	return owners[0], nil
}

// absentDisks returns the chunkservers of a machine that are on none of the disks.
func absentDisks(m *metaserver.BackupMachine, found []disks.Found) (ids []uint64) {
	for _, known := range m.Disks {
		if !slices.ContainsFunc(found, func(d disks.Found) bool { return uint64(d.ID) == known.GetChunkserver() }) {
			ids = append(ids, known.GetChunkserver())
		}
	}
	return ids
}

// applyRecovery takes the steps up to the machine's certificate.
func (r *run) applyRecovery(ctx context.Context, p *recoveryPlan) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	j := &journal{Join: true, Command: r.command(), Recovery: &p.recovery}
	if r.journal != nil { // before the journal changes: the earlier attempt may get its certificate at any moment
		if err := r.step(ctx, "Discarding the unfinished attempt", func(ctx context.Context) error { return r.discardAttempt(ctx, p.cfg) }); err != nil {
			return err
		}
	}
	if err := j.write(); err != nil {
		return fmt.Errorf("%w: make sure that the file system is writable and not full", err)
	}
	r.journal = j
	if err := r.makeDirs(p.cfg); err != nil {
		return err
	}
	if err := installSealKey(p.cfg, p.sealKey); err != nil {
		return err
	}
	if err := trust.Mark(metaserver.RecoveryMark(p.cfg.IdentityDir, p.Cluster)); err != nil {
		return err
	}
	if err := r.prepareDisks(ctx, &p.plan); err != nil {
		return err
	}
	if err := r.step(ctx, "Writing "+machine.DefaultFile, func(context.Context) error { return p.cfg.Save(machine.DefaultFile) }); err != nil {
		return err
	}
	if err := r.step(ctx, "Starting the service", func(ctx context.Context) error { return r.service.Start(ctx, p.cfg) }); err != nil {
		return err
	}
	return r.step(ctx, "Restoring the metadata", func(ctx context.Context) error { return r.restore(ctx, p) })
}

// discardAttempt deletes what the daemons of an attempt without a certificate have stored: at most the copy on the disks.
func (r *run) discardAttempt(ctx context.Context, cfg *machine.Config) error {
	if err := r.service.Stop(ctx, cfg); err != nil {
		return err
	}
	if identity(cfg).Machine().ID != "" {
		return errors.New("the earlier attempt has restored the metadata meanwhile, so only the last steps are left")
	}
	if err := atomicfile.Remove(machine.DefaultFile); err != nil {
		return err
	}
	return removeDirs(cfg.EtcdDir(), filepath.Join(cfg.Dir, "metaserver"))
}

// isUncertifiedAttempt reports whether the machine has begun a recovery, and has never had a certificate since. The journal
// alone does not prove that.
func (r *run) isUncertifiedAttempt(cfg *machine.Config) bool {
	j := r.journal
	return j != nil && j.Recovery != nil && holdsData(metaserver.RecoveryMark(cfg.IdentityDir, j.Recovery.Cluster))
}

func utc(t time.Time) string { return t.UTC().Format(time.DateTime) + " UTC" }
