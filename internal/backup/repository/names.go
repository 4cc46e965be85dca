package repository

import (
	"encoding/hex"
	"fmt"
	"strings"
)

const (
	namePartMax = 64
	tokenSize   = 16

	kindPack  = "data"
	kindIndex = "index"
)

func madeOf(s, alphabet string) bool {
	return s != "" && len(s) <= namePartMax && strings.Trim(s, alphabet) == ""
}

func isHex(s string) bool { return madeOf(s, "0123456789abcdef") }

func isWord(s string) bool { return madeOf(s, "0123456789abcdefghijklmnopqrstuvwxyz-") }

func isID(s string) bool { return isWord(s) && s[0] >= '0' && s[0] <= '9' }

func newToken() string { return hex.EncodeToString(random(tokenSize)) }

// checkNames checks clusters and families, and backup ids.
func checkNames(hexes []string, ids ...string) error {
	for _, s := range hexes {
		if !isHex(s) {
			return fmt.Errorf("%w: %q is not the id of a cluster or a volume", ErrInvalid, s)
		}
	}
	for _, s := range ids {
		if !isID(s) {
			return fmt.Errorf("%w: %q is not a backup id", ErrInvalid, s)
		}
	}
	return nil
}

func (ref Ref) check() error { return checkNames([]string{ref.Cluster, ref.Family}, ref.ID) }

func familyDir(cluster, family string) string { return cluster + "/" + family + "/" }

func (ref Ref) dir() string { return familyDir(ref.Cluster, ref.Family) }

func (ref Ref) manifestName() string { return ref.dir() + "backup/" + ref.ID }

// objectName is the name of a pack or an index.
type objectName struct {
	Ref
	kind, file string
}

func parseObjectName(name string) (objectName, bool) {
	parts := strings.Split(name, "/")
	if len(parts) != 5 {
		return objectName{}, false
	}
	n := objectName{Ref{parts[0], parts[1], parts[3]}, parts[2], parts[4]}
	token, number, numbered := strings.Cut(n.file, "-")
	ok := n.kind == kindIndex && !numbered || n.kind == kindPack && madeOf(number, "0123456789")
	return n, ok && isHex(n.Cluster) && isHex(n.Family) && isID(n.ID) && len(token) == 2*tokenSize && isHex(token)
}

// parseStoredName is parseObjectName, but takes the copy of an index for its original.
func parseStoredName(name string) (objectName, bool) {
	original, isCopy := strings.CutSuffix(name, copySuffix)
	n, ok := parseObjectName(original)
	return n, ok && (!isCopy || n.kind == kindIndex)
}

func (n objectName) String() string { return n.dir() + n.kind + "/" + n.ID + "/" + n.file }

// index returns the name of the index that was written together with a pack.
func (n objectName) index() string {
	token, _, _ := strings.Cut(n.file, "-")
	return objectName{n.Ref, kindIndex, token}.String()
}
