package repository

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
)

const documentMax = 256 << 20

func documentDir(cluster, kind string) (string, error) {
	if !isWord(kind) {
		return "", fmt.Errorf("%w: %q is not a kind of document", ErrInvalid, kind)
	}
	return cluster + "/documents/" + kind + "/", checkNames([]string{cluster})
}

// documentIDs returns the ids in a directory, newest first.
func (r *Repository) documentIDs(ctx context.Context, dir string) ([]string, error) {
	ids, err := r.listNames(ctx, dir)
	ids = slices.DeleteFunc(ids, func(id string) bool { return !isID(id) })
	slices.Sort(ids)
	slices.Reverse(ids)
	return ids, err
}

// PutDocument stores a document, unless its id exists. If keep is not 0, it then deletes all but that many of the
// newest of its kind, where the bucket allows it. It never deletes d itself.
func (r *Repository) PutDocument(ctx context.Context, d Document, keep int) error {
	dir, err := documentDir(d.Cluster, d.Kind)
	if err := errors.Join(err, checkNames(nil, d.ID)); err != nil {
		return err
	}
	if len(d.Content) > documentMax {
		return fmt.Errorf("%w: the document has %d bytes, and the limit is %d", ErrInvalid, len(d.Content), documentMax)
	}
	if err := r.bucket.Create(ctx, dir+d.ID, r.sealObject(dir+d.ID, d.Content)); err != nil && !errors.Is(err, bucket.ErrExists) {
		return err
	}
	if keep <= 0 {
		return nil
	}
	ids, err := r.documentIDs(ctx, dir)
	if err != nil || len(ids) <= keep {
		return err
	}
	return r.deleteIfAllowed(ctx, dir, slices.DeleteFunc(ids[keep:], func(id string) bool { return id == d.ID }))
}

// ExpireDocuments deletes a cluster's documents of a kind that were replaced before an id and before every backup, where
// the bucket allows it. So each time from that of the oldest backup on keeps its document. The backups of all clusters
// count, because a volume that a cluster has taken over has only those of another cluster at first.
func (r *Repository) ExpireDocuments(ctx context.Context, cluster, kind, before string) error {
	dir, err := documentDir(cluster, kind)
	if err := errors.Join(err, checkNames(nil, before)); err != nil {
		return err
	}
	ids, err := r.documentIDs(ctx, dir)
	if err != nil || len(replacedBefore(ids, before)) == 0 {
		return err
	}
	if before, err = r.oldestBackup(ctx, before); err != nil {
		return err
	}
	expired := replacedBefore(ids, before)
	slices.Reverse(expired) // an interruption leaves no gap, in which an older document would count
	return r.deleteIfAllowed(ctx, dir, expired)
}

// replacedBefore returns the ids whose successor is lower than before. Both lists are newest first.
func replacedBefore(ids []string, before string) []string {
	i := slices.IndexFunc(ids, func(id string) bool { return id < before })
	if i < 0 {
		return nil
	}
	return ids[i+1:]
}

// oldestBackup returns the lowest id of a manifest, or limit if that is lower.
func (r *Repository) oldestBackup(ctx context.Context, limit string) (string, error) {
	clusters, err := r.hexDirs(ctx, "")
	if err != nil {
		return "", err
	}
	var mu sync.Mutex
	oldest := limit
	for _, cluster := range clusters {
		families, err := r.hexDirs(ctx, cluster+"/")
		if err != nil {
			return "", err
		}
		err = forEach(ctx, requestsMax, families, func(ctx context.Context, family string) error {
			list, err := r.listManifests(ctx, cluster, family)
			mu.Lock()
			defer mu.Unlock()
			for _, l := range list {
				oldest = min(oldest, l.ID)
			}
			return err
		})
		if err != nil {
			return "", err
		}
	}
	return oldest, nil
}

// Documents returns the newest readable document of a kind, of one cluster or, if cluster is empty, of each. The
// warnings name the newer ones that cannot be read.
func (r *Repository) Documents(ctx context.Context, cluster, kind string) (documents []Document, warnings []string, err error) {
	clusters, err := r.clusters(ctx, cluster)
	if err != nil {
		return nil, nil, err
	}
	slices.Sort(clusters)
	var found findings
	for _, cluster := range clusters {
		dir, err := documentDir(cluster, kind)
		if err != nil {
			return nil, nil, err
		}
		ids, err := r.documentIDs(ctx, dir)
		if err != nil {
			return nil, nil, err
		}
		for _, id := range ids {
			content, err := r.getObject(ctx, dir+id, documentMax)
			if err == nil {
				documents = append(documents, Document{cluster, kind, id, content})
				break
			}
			if err := found.note(err); err != nil {
				return nil, nil, err
			}
		}
	}
	return documents, found.warnings(""), nil
}
