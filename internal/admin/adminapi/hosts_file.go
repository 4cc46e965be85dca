package adminapi

import (
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// hostRow is a line of a list of hosts, or a record of a table. Its cells have neither quotes nor surrounding spaces.
type hostRow struct {
	line  int
	cells []string
}

// hostHeader describes the header of a table. It is zero in a list, or below a single title.
type hostHeader struct {
	// titled counts the columns that have a title.
	columns, titled int
	// name and initiator are the columns with the hosts' names and their initiator names, or -1.
	name, initiator int
}

var (
	// initiatorCell matches a cell with [NAME=]IQN, also if that has a mistake.
	initiatorCell = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?i)^([^=]*=)?[^\pL\pN]*(iqn|eui|naa)\pC*\.`) })
	// readableCell matches a cell that can be a host's name. It needs a letter, unlike a row number or an IP address.
	readableCell = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[\w.\-]{0,63}[a-zA-Z][\w.\-]{0,63}$`) })
	// initiatorKey matches the word that other programs write before an initiator name. It is not the name of a host.
	initiatorKey = regexp.MustCompile(`(?i)^((\w+\.)?(iqn|name|(initiator|iscsi)[-_]?name|nodeaddress):?|initiator:|:)$`)
	// initiatorTitle matches the title of a column of initiator names.
	initiatorTitle = regexp.MustCompile(`^(host|iscsi|initiator)*(iqn|initiator|initiatorname|iscsiname|qualifiedname|nodeaddress)s?$`)
	// innerSpace matches the spaces that separate no cells: those around =, and those in a title such as "Host name".
	innerSpace = regexp.MustCompile(`(?i)[\pZ\t]*(=)[\pZ\t]*|\b(host|computer|server|initiator|iscsi) (name)\b`)
	// hashCell matches a row whose first cell begins with #: a spreadsheet's error value, or the title of the row numbers.
	hashCell = regexp.MustCompile(`^#(N/A|\p{Lu}+[!?])[\t;,]|^#[\t;,][^.]*(?i:iqn|initiator)[^.]*$`)
	// commentedInitiator matches a line that is a comment with an initiator name.
	commentedInitiator = regexp.MustCompile(`(?i)^\s*#.*\b(iqn\.\d{4}-|eui\.[0-9a-f]{16}|naa\.[0-9a-f]{16})`)
)

// nameTitles are the titles of a column of host names, best first. PowerCLI has the adapter's name under "Name".
var nameTitles = []string{
	"vmhost", "hostname", "host", "hosts", "fqdn", "computername", "computer", "servername", "server", "machinename", "machine", "esxi",
	"nodename", "node", "pscomputername", "name",
}

// ParseHosts parses a list with one [NAME=]IQN in each line, or a table with one host in each row. It ignores empty lines,
// and comments that begin with #. t is as for CheckInitiator.
//
// A table has commas, semicolons, tabs or spaces between its cells, and any columns in any order. A row is skipped only if it
// is recognized as a header, or precedes one, so a host with a mistyped name is never lost silently. Errors quote only
// initiator names, because other columns may have secrets.
func ParseHosts(text string, t *metav1.Target) ([]*metav1.Host, error) {
	rows, err := splitHostRows(text)
	if err != nil {
		return nil, err
	}
	if first := slices.IndexFunc(rows, func(r hostRow) bool { return r.isHeader() || r.initiatorColumn() >= 0 }); first > 0 && rows[first].isHeader() {
		rows = rows[first:] // the rows above the header are a title
	}

	var hosts []*metav1.Host
	var header hostHeader
	var nameOnlyLine, initiatorOnlyLine int
	for _, r := range rows {
		if r.isHeader() {
			header = hostHeader{}
			if len(r.filled()) > 1 {
				header = r.asHeader()
			}
			continue
		}
		h, err := r.host(header, t)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", r.line, err)
		}
		hosts = append(hosts, h)

		if r.initiatorColumn() < 0 {
			nameOnlyLine = r.line
		} else if h.GetName() == "" {
			initiatorOnlyLine = r.line
		}
		if nameOnlyLine > 0 && initiatorOnlyLine > 0 {
			return nil, fmt.Errorf("line %d: it has no initiator name, and may be a title or belong to line %d: write NAME=IQN in one line",
				nameOnlyLine, initiatorOnlyLine)
		}
	}
	if len(hosts) == 0 {
		return nil, errors.New("the list has no host: write IQN or NAME=IQN in each line")
	}
	return hosts, nil
}

// CommentedHosts returns the numbers of the lines that ParseHosts skips as comments although they have an initiator name. A
// row of a table that begins with # looks the same as a host that is commented out.
func CommentedHosts(text string) (numbers []int) {
	for i, line := range splitLines(text) {
		if commentedInitiator.MatchString(line) && !hashCell.MatchString(line) {
			numbers = append(numbers, i+1)
		}
	}
	return numbers
}

// splitLines also removes the byte-order marks of files that were joined.
func splitLines(text string) []string {
	return strings.Split(strings.NewReplacer("\r\n", "\n", "\r", "\n", "\uFEFF", "").Replace(text), "\n")
}

// splitHostRows returns the rows of a text, except for comments, empty rows, underlines and aliases.
func splitHostRows(text string) (rows []hostRow, err error) {
	lines := splitLines(innerSpace.ReplaceAllString(text, "$1$2$3"))
	for i, line := range lines {
		isComment := strings.HasPrefix(strings.TrimSpace(line), "#") && !hashCell.MatchString(line)
		// /etc/iscsi/initiatorname.iscsi may have an alias, which is free text. Excel reads the separator from sep=.
		if isComment || strings.Contains(line, "InitiatorAlias=") || len(line) < 8 && strings.Contains(line, "sep=") {
			lines[i] = ""
		}
	}

	if separator := separatorOf(lines); separator != 0 {
		rows, err = readTable(strings.Join(lines, "\n"), separator)
	} else {
		for i, line := range lines {
			rows = append(rows, newHostRow(i+1, strings.Fields(withoutComment(line))))
		}
	}
	return slices.DeleteFunc(rows, func(r hostRow) bool { return strings.Trim(strings.Join(r.cells, ""), "-") == "" }), err
}

func withoutComment(text string) string {
	text, _, _ = strings.Cut(text, "#")
	return strings.TrimSpace(text)
}

// separatorOf returns the separator of the last line that is a header or a host with several cells, or 0 for spaces. The
// first lines may be a title.
func separatorOf(lines []string) rune {
	const separators = "\t;,"
	isInitiator := func(cell string) bool {
		return initiatorCell().MatchString(cell) && !strings.ContainsAny(cell, separators)
	}
	for _, line := range slices.Backward(lines) {
		line = withoutComment(strings.TrimPrefix(line, "#"))
		for _, separator := range separators {
			r := newHostRow(0, strings.Split(line, string(separator)))
			if len(r.cells) > 1 && (slices.ContainsFunc(r.cells, isInitiator) || r.isHeader()) {
				return separator
			}
		}
	}
	return 0
}

// readTable parses a text as CSV.
func readTable(text string, separator rune) (rows []hostRow, err error) {
	table := csv.NewReader(strings.NewReader(text))
	table.Comma = separator
	table.FieldsPerRecord = -1
	table.TrimLeadingSpace = separator != '\t'
	for {
		cells, err := table.Read()
		if bad, ok := errors.AsType[*csv.ParseError](err); ok {
			return nil, fmt.Errorf("line %d: a quotation mark is misplaced or not closed", bad.StartLine)
		} else if errors.Is(err, io.EOF) {
			return rows, nil
		}
		line, _ := table.FieldPos(0)
		rows = append(rows, newHostRow(line, cells))
	}
}

// newHostRow cleans the cells of a row. In a table, a comment ends with its cell.
func newHostRow(line int, cells []string) hostRow {
	for i, cell := range cells {
		cells[i] = strings.TrimFunc(withoutComment(cell), func(c rune) bool { return unicode.In(c, unicode.White_Space, unicode.Quotation_Mark) })
	}
	return hostRow{line, cells}
}

// titles returns the cells in lower case, with only their letters and digits.
func (r hostRow) titles() (titles []string) {
	for _, cell := range r.cells {
		words := strings.FieldsFunc(strings.ToLower(cell), func(c rune) bool { return !unicode.IsLetter(c) && !unicode.IsDigit(c) })
		titles = append(titles, strings.Join(words, ""))
	}
	return titles
}

// filled returns the cells that are not empty.
func (r hostRow) filled() []string {
	return slices.DeleteFunc(slices.Clone(r.cells), func(cell string) bool { return cell == "" })
}

// initiatorColumn returns the index of the first cell with an initiator name, or -1.
func (r hostRow) initiatorColumn() int { return slices.IndexFunc(r.cells, initiatorCell().MatchString) }

// asHeader takes the cells of a row for titles.
func (r hostRow) asHeader() hostHeader {
	titles := r.titles()
	header := hostHeader{columns: len(titles), titled: len(r.filled()), name: -1, initiator: slices.IndexFunc(titles, initiatorTitle.MatchString)}
	for _, title := range nameTitles {
		if header.name < 0 {
			header.name = slices.Index(titles, title)
		}
	}
	return header
}

func (r hostRow) isHeader() bool {
	header := r.asHeader()
	onlyWords := len(r.filled()) > 1 && !strings.ContainsFunc(strings.Join(r.cells, ""), unicode.IsDigit)
	return r.initiatorColumn() < 0 && (header.initiator >= 0 || header.name >= 0 && onlyWords)
}

// host returns the host in a row. header is the last header, if there is one.
func (r hostRow) host(header hostHeader, t *metav1.Target) (*metav1.Host, error) {
	column := r.initiatorColumn()
	if column < 0 {
		known := ParseHost(r.filled()[0]) // the metaserver resolves a readable name
		if len(r.filled()) > 1 || header.columns > 0 || !readableCell().MatchString(known.GetInitiator()) {
			return nil, errors.New("it has no initiator name, such as iqn.1998-01.com.vmware:esx01: write IQN or NAME=IQN")
		}
		return known, nil
	}

	var others []string
	for _, cell := range r.filled() {
		switch {
		case cell == r.cells[column] || initiatorKey.MatchString(cell):
		case initiatorCell().MatchString(cell):
			return nil, fmt.Errorf("it has two iSCSI names, %.223q and %.223q: keep only the host's initiator name", r.cells[column], cell)
		default:
			others = append(others, strings.TrimSuffix(cell, ":")) // pdsh writes "HOST: OUTPUT"
		}
	}

	h := ParseHost(r.cells[column])
	if err := CheckInitiator(h.GetInitiator(), t); err != nil {
		return nil, err
	}
	var err error
	if h.GetName() == "" || initiatorKey.MatchString(h.GetName()) {
		h.Name, err = r.hostName(header, others)
	}
	return h, err
}

// hostName returns the readable name in a row, or "". others are the cells that may be that name.
func (r hostRow) hostName(header hostHeader, others []string) (string, error) {
	inTable := header.columns > 0
	// A row may lack cells at its end, or have more, as long as those up to the initiator name are below their titles.
	aligned := len(r.cells) == header.columns || header.name < header.initiator && header.initiator == r.initiatorColumn()
	// Two columns may be lined up with any number of tabs.
	nameThenInitiator := header.titled == 2 && header.name == 0 && len(r.filled()) == 2 && r.cells[0] != "" && r.initiatorColumn() > 0
	aligned = aligned || nameThenInitiator

	switch {
	case len(others) == 0 || inTable && header.name < 0:
		return "", nil
	case inTable && aligned && header.name == r.initiatorColumn():
		return "", nil // such as "Name" above the initiator names
	case inTable && aligned:
		return r.cells[header.name], nil
	case !inTable && len(others) == 1 && readableCell().MatchString(others[0]):
		return others[0], nil
	}
	return "", errors.New(`it is not clear what the host's name is: write NAME=IQN, or give the table a header with the columns ` +
		`"Host" and "IQN", and each row a cell for each column`)
}
