package setup

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// searchMax bounds the search for a metaserver at one address. It allows for one lost packet.
const searchMax = 2500 * time.Millisecond

// sighting is what listens at the address of a metaserver.
type sighting int

const (
	// nobody includes a metaserver of another cluster.
	nobody sighting = iota
	// uncertified is a program that has presented no certificate, such as a metaserver that is recovering.
	uncertified
	ownMetaserver
)

// checkClusterGone refuses to recover a cluster that has a metaserver at one of its old addresses, or at those of --meta.
func (r *run) checkClusterGone(ctx context.Context, b *metaserver.BackupInfo) error {
	addresses := slices.Clone(r.Meta)
	for _, m := range b.Machines {
		if slices.Contains(m.Roles, trust.Metaserver) && !isLocal(m.Address) {
			addresses = append(addresses, net.JoinHostPort(m.Address, strconv.Itoa(machine.PortMetaserver)))
		}
	}
	outcomes := probeAll(ctx, "", addresses)
	seen := make([]sighting, len(addresses))
	var wg sync.WaitGroup
	for n, address := range addresses {
		if outcomes[n].Result.Listens() {
			wg.Go(func() { seen[n] = sight(ctx, address, b.Cluster) })
		}
	}
	wg.Wait()
	if n := slices.Index(seen, ownMetaserver); n >= 0 {
		return fmt.Errorf(`the cluster is still running at %s, and needs no recovery: run "ashlar machine token" there, `+
			`and then "ashlar setup --join TOKEN" here, which keeps the data on the disks`, addresses[n])
	}
	if err := impairedLink(addresses, outcomes); err != nil && ctx.Err() == nil {
		return fmt.Errorf("the cluster may still be running, because a program listens where it had a metaserver, but %w", err)
	}
	if n := slices.Index(seen, uncertified); n >= 0 && !r.Force {
		return fmt.Errorf("a program listens at %s, where the cluster had a metaserver: if that machine is recovering the cluster, "+
			"wait for the join command that it prints; if it has nothing to do with the cluster, add --force", addresses[n])
	}
	return ctx.Err()
}

// checkBeforeReplay is checkClusterGone with the metadata that devices show without a replay of their logs. A replay writes to
// the device, which corrupts a file system that another machine has mounted, as in a shared enclosure.
func (r *run) checkBeforeReplay(ctx context.Context, found []disks.Found) error {
	var newest *metadataCopy
	for _, d := range found {
		if info, err := os.Stat(d.Path); err != nil || info.IsDir() {
			continue
		}
		_ = r.host.Read(ctx, d.Path, false, func(dir string) error { // chooseCopy reports what is still unreadable after the replay
			files, err := copiesIn(filepath.Join(dir, "records"))
			newest = newestOf(newest, files, d.Cluster)
			return err
		})
	}
	if newest == nil {
		return nil
	}
	return r.checkClusterGone(ctx, newest.BackupInfo)
}

// sight looks at the certificate of a program that listens. It cannot verify it, because a recovery may have replaced the authority.
func sight(ctx context.Context, address string, cluster [16]byte) sighting {
	ctx, cancel := context.WithTimeout(ctx, searchMax)
	defer cancel()
	conn, err := dialer("").DialContext(ctx, "tcp", address)
	if err != nil {
		return uncertified
	}
	defer conn.Close() //nolint:errcheck // no data was sent
	secure := tls.Client(conn, &tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS13})
	if secure.HandshakeContext(ctx) != nil {
		return uncertified
	}
	if slices.Contains(secure.ConnectionState().PeerCertificates[0].DNSNames, trust.DNSName(trust.Metaserver, cluster)) {
		return ownMetaserver
	}
	return nobody
}

// confirmRecovery has the administrator confirm a recovery, who may start the other machines before answering.
func (r *run) confirmRecovery(ctx context.Context, p *recoveryPlan) error {
	if err := r.Recover.Confirm(r.summarize(p.name, &p.recovery)); err != nil {
		return err
	}
	return r.checkClusterGone(ctx, p.source.BackupInfo)
}

// checkLostCluster keeps a machine from creating a new cluster, unnoticed, with or beside the disks of an existing one.
func (r *run) checkLostCluster(ctx context.Context) error {
	if r.Token != nil || r.journal != nil {
		return nil
	}
	found := r.host.Search(ctx)
	named := r.host.Identify(ctx, r.Disks)
	all := slices.Clone(named)
	for _, d := range found {
		if !slices.ContainsFunc(named, func(o disks.Found) bool { return o.DirOwner == d.DirOwner }) {
			all = append(all, d)
		}
	}
	const choices = `if one of its machines still has its system disk, run "ashlar machine token" there, ` +
		`and "ashlar setup --join TOKEN" here; if none has, run "ashlar recover %s`
	var advice, otherwise string
	switch encrypted := r.host.UnusedEncryptedDisks(ctx); {
	case len(encrypted) > 0:
		flags := strings.TrimSpace(pathFlags(encrypted) + " " + diskFlags(slices.DeleteFunc(all, func(d disks.Found) bool { return slices.Contains(encrypted, d.Path) })))
		advice = fmt.Sprintf("%s is an encrypted disk of an existing cluster: "+choices+` --recovery-key-file FILE"`, encrypted[0], flags)
	case len(all) > 0:
		advice = fmt.Sprintf("%s holds the data of cluster %x: "+choices+`", with --recovery-key-file FILE if you have the key`,
			all[0].Path, all[0].Cluster, diskFlags(all))
		otherwise = ", or these emptied"
	default:
		return nil
	}
	if len(named) > 0 || len(r.host.EncryptedDisks(r.Disks)) > 0 || len(r.Disks) == 0 && r.Ask == nil {
		return errors.New(advice + ". Both keep the data. A new cluster needs other disks" + otherwise)
	}
	r.warn(advice)
	if r.Ask == nil || len(r.Disks) == 0 { // the first question is whether to create a cluster
		return nil
	}
	answer, err := r.Ask(ctx, "Create a new, empty cluster instead? Type yes or no", "no")
	if err != nil || answer == "yes" {
		return err
	}
	return errors.New("nothing was changed: run one of the commands above")
}
