package imagefile

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
)

// pieceName matches a piece of a file that an OVA has split (ovf:chunkSize in DMTF DSP0243). The numbers start at 0.
// A compressed file is split after the compression.
var pieceName = regexp.MustCompile(`^(.+)\.(\d{9})$`)

// notSplit is the piece number of a whole file.
const notSplit = -1

// splitName returns the name of the file that a member belongs to, and the number of its piece.
func splitName(name string) (file string, piece int) {
	m := pieceName.FindStringSubmatch(name)
	if m == nil {
		return name, notSplit
	}
	piece, _ = strconv.Atoi(m[2]) // nine digits fit
	return m[1], piece
}

// joinedPieces reads the pieces of a disk as one stream. It repeats its last error.
type joinedPieces struct {
	archive *archive
	current member
	err     error
}

func (j *joinedPieces) Read(p []byte) (n int, err error) {
	for n == 0 && j.err == nil && len(p) > 0 {
		n, j.err = j.current.content.Read(p)
		if errors.Is(j.err, io.EOF) {
			j.err = j.advance()
		}
	}
	return n, j.err
}

// advance moves to the next piece. It returns io.EOF after the last one.
func (j *joinedPieces) advance() error {
	next, err := j.archive.nextDisk()
	switch {
	case errors.Is(err, io.EOF):
		return err
	case err != nil:
		return layerError{err}
	case next.name != j.current.name || next.piece == notSplit:
		return layerError{secondDisk(j.current, next)}
	case next.piece != j.current.piece+1:
		return layerError{missingPiece(next, j.current.piece+1)}
	}
	next.content = j.archive.ova.watch(next)
	j.current = next
	return nil
}

// missingPiece is the error for finding another piece than the one with the number want.
func missingPiece(found member, want int) error {
	return fmt.Errorf("the tar archive has piece %d of %q where piece %d belongs. If tar -tf FILE does not list that piece, %s. "+
		"Otherwise unpack the archive (tar -xf FILE), %s, and import the result", found.piece, found.name, want, again, joinAdvice)
}

const joinAdvice = "join the pieces of each disk (cat DISK.0* >DISK)"
