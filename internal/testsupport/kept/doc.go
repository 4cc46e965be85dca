// Package kept writes and verifies the clusters that the repository stores as compatibility fixtures. Earlier releases
// wrote them, and every later release must open them.
//
//	scripts/kept.sh COMMIT FILE [--closed]   builds a release, runs and fills a small cluster, and archives its directory
//	Fill                                     uses the cluster as hosts and an administrator would
//	Check                                    verifies everything that Fill stored
//
// Cluster uses only the features of the first release. Closed adds users, machines, snapshots, a schedule, clones, a
// rollback, the trash and a metadata backup. From feature level 6 on, it also moves volumes, and keeps a metadata backup
// from before the moves. From level 7 on, it adds a volume that this backup lacks. The keys, tokens and passwords in the
// fixtures protect nothing else.
//
// The data consists of repeated text and zeros, so it compresses well.
package kept
