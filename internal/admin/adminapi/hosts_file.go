package adminapi

import (
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// hostRow is a line of a list of hosts, or a record of a table. Its cells have neither quotes nor surrounding spaces.
type hostRow struct {
	line  int
	cells []string
}

var (
	// initiatorCell matches a cell with [NAME=]IQN, also if that has a mistake.
	initiatorCell = regexp.MustCompile(`(?i)^([^=]*=)?[^\pL\pN]*(iqn|eui|naa)\pC*\.`)
	// initiatorTitle matches the title of a column of initiator names.
	initiatorTitle = regexp.MustCompile(`^(host|iscsi|initiator)*(iqn|initiator|initiatorname|iscsiname|qualifiedname|nodeaddress)+s?$`)
	// readableCell matches a cell that can be a host's name. It needs a letter, unlike a row number or an IP address.
	readableCell = regexp.MustCompile(`^[\w.\-]*[a-zA-Z][\w.\-]*$`)
	// separatorLine matches the line that tells Excel the separator.
	separatorLine = regexp.MustCompile(`^"?sep=[,;]?"?$`)
	equalsSign    = regexp.MustCompile(`[\pZ\t]*=[\pZ\t]*`)
	// errorCell matches a row of a table that begins with a spreadsheet's error value, such as #N/A, #NV or #REF!.
	errorCell = regexp.MustCompile(`^\s*#(N/[AD]|N[VB]|[A-ZÄÖÜ/0]{2,}[!?])\s*[\t;,]`)
	// numberTitle matches a row of a table whose first cell is #, the usual title of row numbers.
	numberTitle = regexp.MustCompile(`^\s*#\s*[\t;,]`)
	// initiatorName finds an initiator name anywhere in a line.
	initiatorName = regexp.MustCompile(`(?i)\b(iqn\.\d{4}-|eui\.[0-9a-f]{16}|naa\.[0-9a-f]{16})`)
)

// nameTitles are the titles of a column of host names, best first. PowerCLI has the adapter's name under "Name".
var nameTitles = []string{"vmhost", "hostname", "host", "computername", "computer", "servername", "server", "nodename", "node", "pscomputername", "name"}

// ParseHosts parses a list with one [NAME=]IQN in each line, or a table with one host in each row. It ignores empty lines,
// and comments that begin with #. t is as for CheckInitiator.
//
// A table has commas, semicolons, tabs or spaces between its cells, and any columns in any order. A row is skipped only if it
// is recognized as a header, or precedes one, so a host with a mistyped name is never lost silently.
func ParseHosts(text string, t *metav1.Target) ([]*metav1.Host, error) {
	rows := splitHostRows(text)
	if first := slices.IndexFunc(rows, func(r hostRow) bool { return r.isHeader() || r.hasInitiator() }); first > 0 && rows[first].isHeader() {
		rows = rows[first:] // the rows above the header are a title
	}

	var hosts []*metav1.Host
	var header hostRow
	for _, r := range rows {
		if r.isHeader() {
			header = r
			continue
		}
		h, err := r.host(header, t)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", r.line, err)
		}
		hosts = append(hosts, h)
	}
	if len(hosts) == 0 {
		return nil, errors.New("the list has no host: write IQN or NAME=IQN in each line")
	}
	return hosts, nil
}

// CommentedHosts returns the numbers of the lines that ParseHosts skips as comments although they have an initiator name. A
// cell of a table that begins with # looks the same as a host that is commented out.
func CommentedHosts(text string) (numbers []int) {
	parsed := map[int]bool{}
	for _, r := range splitHostRows(text) {
		parsed[r.line] = r.hasInitiator()
	}
	for i, line := range splitLines(text) {
		_, comment, _ := strings.Cut(line, "#")
		if initiatorName.MatchString(comment) && !parsed[i+1] {
			numbers = append(numbers, i+1)
		}
	}
	return numbers
}

func splitLines(text string) []string {
	return strings.Split(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(text), "\n")
}

// splitHostRows returns the rows of a text, except for comments, empty rows and underlines.
func splitHostRows(text string) []hostRow {
	// A comment in a table ends with its cell, and otherwise with its line. So bare has no comments, and lines only those in cells.
	lines := splitLines(text)
	bare := make([]string, len(lines))
	for i, line := range lines {
		lines[i] = equalsSign.ReplaceAllString(strings.TrimPrefix(line, "\uFEFF"), "=")
		bare[i], _, _ = strings.Cut(lines[i], "#")
		if separatorLine.MatchString(lines[i]) || strings.TrimSpace(bare[i]) == "" && !beginsWithCell(lines[i]) {
			bare[i] = ""
			lines[i] = ""
		}
	}

	var rows []hostRow
	if separator := cmp.Or(separatorOf(bare), separatorBelowHeader(lines)); separator != 0 {
		rows = splitTable(lines, separator)
	} else {
		for i, line := range bare {
			rows = append(rows, newHostRow(i+1, strings.Fields(line)))
		}
	}
	return slices.DeleteFunc(rows, func(r hostRow) bool { return strings.Trim(strings.Join(r.cells, ""), "-") == "" })
}

// beginsWithCell reports whether the # at the beginning of a line is part of a table's first cell, and not a comment.
func beginsWithCell(line string) bool {
	if errorCell.MatchString(line) {
		return true
	}
	titles := newHostRow(0, strings.FieldsFunc(line, func(c rune) bool { return strings.ContainsRune("\t;,", c) }))
	return numberTitle.MatchString(line) && !initiatorName.MatchString(line) && titles.isHeader()
}

// separatorBelowHeader is separatorOf for a table in which each row has a # before its initiator name. Only a header shows that
// these are not comments.
func separatorBelowHeader(lines []string) rune {
	separator := separatorOf(lines)
	isTitles := func(r hostRow) bool { return len(r.cells) > 1 && r.isHeader() }
	if separator == 0 || !slices.ContainsFunc(splitTable(lines, separator), isTitles) {
		return 0
	}
	return separator
}

// separatorOf returns the separator with which the most rows have an initiator name in a cell of its own, or 0 for spaces.
func separatorOf(lines []string) (best rune) {
	most := 0
	for _, separator := range "\t;," {
		n := 0
		for _, r := range splitTable(lines, separator) {
			alone := func(cell string) bool { return initiatorCell.MatchString(cell) && !strings.ContainsAny(cell, "\t;,") }
			if len(r.cells) > 1 && slices.ContainsFunc(r.cells, alone) {
				n++
			}
		}
		if n > most {
			best = separator
			most = n
		}
	}
	return best
}

// splitTable parses lines as CSV. It parses each one by itself if a quotation mark is misplaced, because that could join rows.
func splitTable(lines []string, separator rune) []hostRow {
	if rows, ok := readCSV(strings.Join(lines, "\n"), separator); ok {
		return rows
	}
	var rows []hostRow
	for i, line := range lines {
		cells := strings.Split(line, string(separator))
		if one, ok := readCSV(line, separator); ok && len(one) == 1 {
			cells = one[0].cells
		}
		rows = append(rows, newHostRow(i+1, cells))
	}
	return rows
}

// readCSV returns the records of a text, and whether it is valid CSV.
func readCSV(text string, separator rune) (rows []hostRow, ok bool) {
	r := csv.NewReader(strings.NewReader(text))
	r.Comma = separator
	r.FieldsPerRecord = -1
	r.TrimLeadingSpace = separator != '\t'
	for {
		cells, err := r.Read()
		if err != nil {
			return rows, !errors.As(err, new(*csv.ParseError))
		}
		line, _ := r.FieldPos(0)
		rows = append(rows, newHostRow(line, cells))
	}
}

func newHostRow(line int, cells []string) hostRow {
	r := hostRow{line: line}
	for _, cell := range cells {
		cell, _, _ = strings.Cut(cell, "#")
		r.cells = append(r.cells, strings.TrimFunc(cell, func(c rune) bool { return unicode.IsSpace(c) || unicode.Is(unicode.Quotation_Mark, c) }))
	}
	return r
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

func (r hostRow) hasInitiator() bool { return slices.ContainsFunc(r.cells, initiatorCell.MatchString) }

// nameColumns returns the columns of a header that have host names, best first.
func (r hostRow) nameColumns() (columns []int) {
	titles := r.titles()
	for _, title := range nameTitles {
		if i := slices.Index(titles, title); i >= 0 {
			columns = append(columns, i)
		}
	}
	return columns
}

func (r hostRow) isHeader() bool {
	if r.hasInitiator() {
		return false
	}
	hasDigits := strings.ContainsFunc(strings.Join(r.cells, ""), unicode.IsDigit)
	return slices.ContainsFunc(r.titles(), initiatorTitle.MatchString) || len(r.filled()) > 1 && len(r.nameColumns()) > 0 && !hasDigits
}

// host returns the host in a row. header is the last header, if there is one.
func (r hostRow) host(header hostRow, t *metav1.Target) (*metav1.Host, error) {
	filled := r.filled()
	others := slices.DeleteFunc(slices.Clone(filled), initiatorCell.MatchString)
	initiators := slices.Compact(slices.DeleteFunc(slices.Clone(filled), func(cell string) bool { return slices.Contains(others, cell) }))
	switch {
	case len(initiators) > 1:
		return nil, fmt.Errorf("it has two iSCSI names, %q and %q: keep only the host's initiator name", initiators[0], initiators[1])
	case len(initiators) == 0:
		known := ParseHost(filled[0]) // the metaserver resolves a readable name
		if len(filled) > 1 || len(header.cells) > 1 || known.GetInitiator() == "" || strings.ContainsAny(filled[0], ",;") {
			return nil, errors.New("it has no initiator name, such as iqn.1998-01.com.vmware:esx01: write IQN or NAME=IQN")
		}
		return known, nil
	}

	h := ParseHost(initiators[0])
	if err := CheckInitiator(h.GetInitiator(), t); err != nil {
		return nil, err
	}
	name, err := r.hostName(header, others)
	h.Name = cmp.Or(h.GetName(), name)
	return h, err
}

// hostName returns the readable name in a row, or "". others are its filled cells, except for the initiator name.
func (r hostRow) hostName(header hostRow, others []string) (string, error) {
	if columns := header.nameColumns(); len(columns) > 0 && len(r.cells) == len(header.cells) {
		if name := r.cells[columns[0]]; !initiatorCell.MatchString(name) {
			return name, nil
		}
	}
	switch {
	case len(others) == 0:
		return "", nil
	case len(others) == 1 && readableCell.MatchString(others[0]):
		return others[0], nil
	}
	return "", fmt.Errorf(`it is not clear what the host's name is in %q: write NAME=IQN, or give the table a header with the columns `+
		`"Host" and "IQN"`, strings.Join(others, " "))
}
