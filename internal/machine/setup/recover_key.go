package setup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// recoveryKeyFile returns where setup writes the recovery key of a cluster. The keys of different clusters do not overwrite
// each other, there or where the administrator keeps them.
func recoveryKeyFile(cluster []byte) string {
	return filepath.Join(filepath.Dir(machine.DefaultFile), fmt.Sprintf("recovery-%.4x.key", cluster))
}

// writeRecoveryKey writes the recovery key file, and adds it to the result. A file on the system disk does not count as saved.
func writeRecoveryKey(ctx context.Context, cluster metav1.TrustClient, result *Result) error {
	reply, err := cluster.ExportRecoveryKey(ctx, &metav1.ExportRecoveryKeyRequest{Confirms: true})
	if err != nil {
		return callError(err)
	}
	key, err := recoverykey.Parse([]byte(reply.GetSecret()))
	if err != nil {
		return fmt.Errorf("cannot use the cluster's recovery key: %w", err)
	}
	result.KeyOpensDisks = key.Disk != nil
	result.RecoveryKeyFile = recoveryKeyFile(reply.GetClusterId())
	return atomicfile.Write(result.RecoveryKeyFile, []byte(reply.GetSecret()), 0o600)
}

// chooseKey sets the seal key of a recovery, or notes that it is lost.
func (r *run) chooseKey(ctx context.Context, p *recoveryPlan) error {
	b := p.source.BackupInfo
	if r.Recover.KeyFile == "" {
		key, err := r.keyOnMachine(p.cfg, b)
		if err != nil {
			return err
		}
		if key != nil {
			p.useKey(key)
			return nil
		}
	}
	if r.Recover.KeyFile == "" && r.Ask != nil {
		answer, err := r.Ask(ctx, `Path of the recovery key file, or "none" to give up the CHAP secrets, passwords and other secrets`, "")
		if err != nil {
			return err
		}
		if answer != "none" {
			r.Recover.KeyFile = answer
		}
	}
	if r.Recover.KeyFile != "" {
		key, err := r.readRecoveryKey(r.Recover.KeyFile, b)
		switch {
		case err == nil:
			p.useKey(key)
			return nil
		case !slices.ContainsFunc(p.disks.Disks, func(d disks.Planned) bool { return d.Encrypted && !d.Format }):
			return fmt.Errorf("%w; if the cluster's key is lost, leave out --recovery-key-file, and the volumes come back without the secrets", err)
		case !r.Force:
			return fmt.Errorf("%w, although it opens the disks; use the newest recovery key file or, if that is lost, "+
				"add --force, and the volumes come back without the secrets", err)
		}
		r.warn(err.Error() + ", so the CHAP secrets, passwords and other secrets are lost")
	} else {
		r.warn("without --recovery-key-file, the CHAP secrets, passwords and other secrets are lost")
	}
	p.KeyLost = true
	p.Next = append(p.Next, lostSecrets(b)...)
	return nil
}

// useKey takes all keys of a file. Even if this machine's disks are plain, those of others may have a key that the metadata lacks.
func (p *recoveryPlan) useKey(key *recoverykey.Key) {
	p.sealKey = key
	p.diskKey = key.Disk
}

// keyOnMachine returns the seal key if the administrator, or an earlier attempt, has put it on this machine.
func (r *run) keyOnMachine(cfg *machine.Config, b *metaserver.BackupInfo) (*recoverykey.Key, error) {
	files := []string{recoveryKeyFile(b.Cluster[:])}
	if r.journal == nil || !r.journal.Recovery.KeyLost {
		files = append(files, trust.SealKeyFile(cfg.IdentityDir))
	}
	for _, file := range files {
		key, err := r.readRecoveryKey(file, b)
		switch {
		case errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return nil, fmt.Errorf("%w; move that file away, or name the cluster's key with --recovery-key-file", err)
		default:
			r.Note("Using the key in %s", file)
			return key, nil
		}
	}
	return nil, nil
}

// readRecoveryKey returns the keys in a file, if the current one or an earlier one is that of the backup.
func (r *run) readRecoveryKey(file string, b *metaserver.BackupInfo) (*recoverykey.Key, error) {
	key, err := r.parseKeyFile(file)
	switch {
	case err != nil:
		return nil, err
	case key.Cluster != [16]byte{} && key.Cluster != b.Cluster:
		return nil, fmt.Errorf("%s is the key of cluster %x, but the disks are of cluster %x", file, key.Cluster, b.Cluster)
	case !b.Unseals(key.Seal) && !slices.ContainsFunc(key.Earlier, b.Unseals):
		return nil, fmt.Errorf("the key in %s does not decrypt the metadata of cluster %x from %s "+
			"(if the seal key was replaced, use the file that was saved afterwards)", file, b.Cluster, utc(b.Time))
	}
	return &key, nil
}

// installSealKey gives the machine a seal key. If key is nil, that is a new one, or the one of an earlier attempt.
func installSealKey(cfg *machine.Config, key *recoverykey.Key) error {
	if key == nil {
		return trust.CreateSealKey(cfg.IdentityDir)
	}
	if err := trust.SetSealKey(cfg.IdentityDir, key.Seal); err != nil || len(key.Earlier) == 0 {
		return err
	}
	return trust.SaveSealKeys(cfg.IdentityDir, &metav1.SealKeys{ClusterId: key.Cluster[:], Secret: key.Seal, EarlierSecrets: key.Earlier})
}

// lostSecrets returns the lines of Result.Next that say which secrets to set again, and how.
func lostSecrets(b *metaserver.BackupInfo) []string {
	var chosen, generated, users, repositories, channels []string
	for _, c := range b.CHAP {
		if c.Generated {
			generated = append(generated, "  "+c.Target+" on "+c.Host)
			continue
		}
		line := commandLine{"  ashlar target allow", quote(c.Target)}
		line.add("initiator", c.Initiator)
		line.add("chap-user", c.User)
		line.add("chap-secret-file", "FILE")
		if c.MutualUser != "" {
			line.add("mutual-user", c.MutualUser)
			line.add("mutual-secret-file", "MUTUAL-FILE")
		}
		chosen = append(chosen, line.String())
	}
	for _, u := range b.Users {
		if u.Name != AdminUser {
			users = append(users, "  ashlar user create "+quote(u.Name)+" --role "+u.Role+" --replace")
		}
	}
	for _, name := range b.Repositories {
		repositories = append(repositories, "  ashlar repository update "+quote(name)+" --key-file FILE")
	}
	for _, name := range b.Channels {
		channels = append(channels, "  ashlar cluster notify remove "+quote(name))
	}
	var lines []string
	section := func(heading string, items []string) {
		if len(items) > 0 {
			lines = append(append(lines, heading), items...)
		}
	}
	section("These hosts are refused until they have their CHAP secrets again. Put the secret that the host uses into FILE, and run:", chosen)
	section("The CHAP secrets that the cluster chose for these targets are lost, and their hosts are refused. Detach and attach each volume again:", generated)
	section("The passwords of these users are lost, and their tokens do not know the new certificate authority. Give each a new token:", users)
	section("Backups fail until each repository has its key again. For S3, add --credentials-file FILE:", repositories)
	section(`These notification channels get no messages. Remove each, and add it again with "ashlar cluster notify add":`, channels)
	return lines
}
