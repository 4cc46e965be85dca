// Package kept fills the clusters that lie in the repository as test data, and checks them. Earlier releases wrote them. A release that can not
// open them can not follow the one before.
//
//	scripts/kept.sh COMMIT FILE [--closed]   builds the release of a commit, runs a small cluster of it, fills it, and packs its directory
//	Fill                                     has hosts and an administrator use the cluster
//	Check                                    finds all of that again
//
// Cluster uses only the features of the first release. Closed adds users, machines, snapshots, a schedule, clones, a rollback, the trash and a
// metadata backup. The keys, tokens and passwords in the test data protect nothing else.
//
// Data is of text that repeats, and zeros, so the directory packs well.
package kept
