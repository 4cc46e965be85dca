package imagefile

import (
	"bytes"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/hex"
	"encoding/xml"
	"fmt"
	"hash"
	"io"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

const (
	// textMax bounds a manifest, and what is read of a description, in bytes.
	textMax = 1 << 20
	// hashedMax bounds the pieces whose checksums are kept. A manifest of textMax bytes cannot list many more.
	hashedMax = 1 << 14

	importAnyway = "To import it anyway, unpack the archive (tar -xf FILE), and specify the disk"
)

// algorithm is a kind of checksum in a manifest.
type algorithm struct {
	// labels are its names in a manifest. Messages use the first.
	labels []string
	size   int
	new    func() hash.Hash
}

var algorithms = []*algorithm{
	{[]string{"SHA-1", "SHA1"}, sha1.Size, sha1.New},
	{[]string{"SHA-256", "SHA256", "SHA2-256"}, sha256.Size, sha256.New},
	{[]string{"SHA-512", "SHA512", "SHA2-512"}, sha512.Size, sha512.New},
}

// checksum is a line of a manifest.
type checksum struct {
	algorithm *algorithm
	sum       []byte
}

var (
	// taggedLine is the form in DMTF DSP0243, 5.1, and plainLine the output of sha256sum.
	taggedLine = regexp.MustCompile(`^(?P<label>[\w-]+)\s*\((?P<name>.+)\)\s*=\s*(?P<sum>[[:xdigit:]]+)$`)
	plainLine  = regexp.MustCompile(`^(?P<label>)(?P<sum>[[:xdigit:]]+)\s+\*?(?P<name>.+)$`)
)

// parseChecksum parses a line of a manifest, and reports whether it has a checksum of a known kind.
func parseChecksum(line string) (name string, c checksum, ok bool) {
	for _, form := range []*regexp.Regexp{taggedLine, plainLine} {
		m := form.FindStringSubmatch(strings.TrimSpace(line))
		if m == nil {
			continue
		}
		label := strings.ToUpper(m[form.SubexpIndex("label")])
		sum, err := hex.DecodeString(m[form.SubexpIndex("sum")])
		for _, a := range algorithms {
			if err == nil && len(sum) == a.size && (label == "" || slices.Contains(a.labels, label)) {
				return strings.TrimSpace(m[form.SubexpIndex("name")]), checksum{a, sum}, true
			}
		}
	}
	return "", checksum{}, false
}

// fileKey returns a file name in the form in which those of the archive, the manifest and the description are compared.
func fileKey(name string) string {
	if plain, err := url.PathUnescape(name); err == nil {
		name = plain
	}
	return strings.ToLower(path.Base(strings.ReplaceAll(name, `\`, "/")))
}

func pieceKey(disk string, piece int) string { return fmt.Sprintf("%s.%09d", fileKey(disk), piece) }

// hashes computes several checksums of a file.
type hashes map[*algorithm]hash.Hash

func (h hashes) Write(p []byte) (int, error) {
	for _, one := range h {
		one.Write(p)
	}
	return len(p), nil
}

// ova compares the disk in an archive with its manifest (.mf) and its description (.ovf). Both may come before or after the disk.
// The other files are not compared, because they are not imported.
type ova struct {
	// expected is set once anything suggests that the archive is an OVA. Before that nothing is hashed, because a plain tar
	// file may hold terabytes of holes.
	expected bool
	// listed has the checksums in the manifest, and is nil until one was read. sizes has the sizes in the description, and hashed
	// the checksums of what was read. All are by fileKey.
	listed map[string][]checksum
	sizes  map[string]int64
	hashed map[string]hashes
	// pieces counts the pieces that were read. The others are sizes in bytes: of all pieces, of the first and of the last.
	pieces             int
	total, first, last int64
}

func newOVA(archiveName string) *ova {
	return &ova{expected: path.Ext(archiveName) == ".ova", sizes: map[string]int64{}, hashed: map[string]hashes{}}
}

// read reads a member that is not a disk, if it is a manifest or a description.
func (o *ova) read(m member) error {
	ext := path.Ext(fileKey(m.name))
	if ext != ".mf" && ext != ".ovf" || isCompanion(m.name) {
		return nil
	}
	o.expected = true
	b, err := io.ReadAll(io.LimitReader(m.content, textMax))
	if err != nil {
		return err
	}
	text := string(format.ToUTF8(b)) // a name in a legacy encoding has the same bytes in the archive
	if ext == ".ovf" {
		o.readSizes(text)
		return nil
	}
	if o.listed == nil {
		o.listed = map[string][]checksum{}
	}
	if m.size > textMax {
		return nil
	}
	for line := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == '\n' || r == '\r' }) {
		if name, c, ok := parseChecksum(line); ok {
			o.listed[fileKey(name)] = append(o.listed[fileKey(name)], c)
		}
	}
	return nil
}

// readSizes reads the File elements of a description, up to the first error.
func (o *ova) readSizes(text string) {
	d := xml.NewDecoder(strings.NewReader(text))
	d.CharsetReader = func(_ string, r io.Reader) (io.Reader, error) { return r, nil } // it is decoded already
	for {
		token, err := d.RawToken()
		if err != nil {
			return
		}
		e, ok := token.(xml.StartElement)
		if !ok || e.Name.Local != "File" {
			continue
		}
		attributes := map[string]string{}
		for _, a := range e.Attr {
			attributes[a.Name.Local] = a.Value
		}
		if size, err := strconv.ParseInt(attributes["size"], 10, 64); err == nil {
			o.sizes[fileKey(attributes["href"])] = size
		}
	}
}

// watch returns a reader of a disk or a piece that computes the checksums which the manifest has, or may turn out to have.
func (o *ova) watch(m member) io.Reader {
	whole := fileKey(m.name)
	if m.piece <= 0 {
		o.expected = o.expected || m.piece == 0 || strings.Contains(whole, ".vmdk")
		o.hashed[whole] = o.newHashes(whole)
		o.first = m.size
	}
	r := io.TeeReader(m.content, o.hashed[whole])
	if m.piece == notSplit {
		return r
	}
	o.pieces++
	o.total += m.size
	o.last = m.size
	if o.pieces > hashedMax {
		return r
	}
	key := pieceKey(m.name, m.piece)
	o.hashed[key] = o.newHashes(key)
	return io.TeeReader(r, o.hashed[key])
}

func (o *ova) newHashes(key string) hashes {
	h := hashes{}
	for _, a := range algorithms {
		listed := slices.ContainsFunc(o.listed[key], func(c checksum) bool { return c.algorithm == a })
		if listed || o.expected && o.listed == nil {
			h[a] = a.new()
		}
	}
	return h
}

// verify checks the disk after the whole archive was read. It reports whether checksums cover all of the disk.
func (o *ova) verify(disk string) (covered bool, err error) {
	if err := o.checkLastPiece(disk); err != nil {
		return false, err
	}
	covered = o.pieces > 0
	for piece := range o.pieces {
		compared, err := o.compare(pieceKey(disk, piece), fmt.Sprintf("piece %d of %q", piece, disk))
		if err != nil {
			return false, err
		}
		covered = covered && compared
	}
	compared, err := o.compare(fileKey(disk), strconv.Quote(disk))
	return covered || compared, err
}

// checkLastPiece returns an error if the manifest or the description shows that the disk has more pieces. Some programs write wrong
// sizes, so a size counts only if the last piece is a full one.
func (o *ova) checkLastPiece(disk string) error {
	switch size := o.sizes[fileKey(disk)]; {
	case o.pieces == 0:
	case o.listed[pieceKey(disk, o.pieces)] != nil:
		return fmt.Errorf("the archive is truncated: its manifest lists piece %d of %q, which is missing: %s", o.pieces, disk, again)
	case o.total < size && o.last == o.first:
		return fmt.Errorf("the archive is truncated: the pieces of %q have %d bytes, but its description says %d: %s", disk, o.total, size, again)
	}
	return nil
}

// compare compares a file with its lines in the manifest, and reports whether it could.
func (o *ova) compare(key, subject string) (compared bool, err error) {
	for _, want := range o.listed[key] {
		h := o.hashed[key][want.algorithm]
		if h == nil {
			continue
		}
		if sum := h.Sum(nil); !bytes.Equal(sum, want.sum) {
			return false, fmt.Errorf("%s is damaged or was changed: its %s is %x, but the manifest of the archive has %x: %s. %s",
				subject, want.algorithm.labels[0], sum, want.sum, again, importAnyway)
		}
		compared = true
	}
	return compared, nil
}

// verifyOVA checks the disk of an archive that was read to its end.
func (im *Image) verifyOVA(o *ova, disk string) error {
	switch covered, err := o.verify(disk); {
	case err != nil:
		return err
	case covered:
		im.o.Note("%s: %q matches the manifest", im.Name, disk)
	case o.listed[fileKey(disk)] != nil:
		im.o.Note("Warning: %q was not compared with the manifest, which comes after it in %s. For that, give the archive a name that ends in .ova", disk, im.Name)
	case o.listed != nil:
		im.o.Note("Warning: the manifest in %s has no valid SHA-1, SHA-256 or SHA-512 for all of %q, so the disk was not verified", im.Name, disk)
	}
	return nil
}
