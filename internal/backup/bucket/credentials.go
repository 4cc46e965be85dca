package bucket

import (
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"gopkg.in/ini.v1"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// Credentials are an S3 access key and its secret, with the server that their file names.
type Credentials struct {
	AccessKeyID     string
	AccessKeySecret string `json:"-"`
	// Endpoint and Region are empty if the file has none.
	Endpoint, Region string
	// EndpointErr says why the endpoint in the file cannot be used. It does not matter if the caller has another one.
	EndpointErr error `json:"-"`
}

// ParseCredentials reads a credentials file in one of these forms:
//
//   - profiles, as in ~/.aws/credentials, rclone.conf and .s3cfg
//   - AWS_ACCESS_KEY_ID=… and AWS_SECRET_ACCESS_KEY=…, with or without export
//   - the CSV file from the AWS console
//
// An empty profile selects the only one, or else "default". Errors quote no value from the file.
func ParseCredentials(data []byte, profile string) (Credentials, error) {
	text := strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(format.ToUTF8(data)))
	found := profiles{}
	var err error
	if header := csvHeader.FindStringSubmatch(text); header != nil {
		err = found.addCSV(text, rune((header[1] + header[2])[0]))
	} else {
		err = found.addINI(text)
	}
	if err != nil {
		return Credentials{}, err
	}
	return found.choose(profile)
}

var (
	// csvHeader matches the title of the access keys in a table, and the separator before or after it.
	csvHeader = regexp.MustCompile(`(?im)^[^#=\n]*?(?:([,;\t]) *"?access key id *"?$|access key id *"?([,;\t]))`)
	// shellSyntax matches a line that only a shell reads correctly: it ends with a semicolon, or sets a second variable.
	shellSyntax = regexp.MustCompile(`^[^#;]*(AWS|S3)_\w+=[^#]*;\s*$|^[^#;]*=[^#]*\s(AWS|S3)_\w+=`)
	// rawValue matches a line whose value the parser would end at a later quote of the same kind, in any line.
	rawValue = regexp.MustCompile(`^[^#;=:]*[=:]\s*(\x60|""")`)
	// strayText matches a value of which the parser has not removed a quotation mark or a comment.
	strayText = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^["'\p{Pi}„]|\pC| [#;] `) })
	// namePadding matches what differs between the spellings of a name, once that is in lower case.
	namePadding = regexp.MustCompile(`^\x{feff}?\s*(export\s+|set\s+)?(aws|minio)?_?(s3)?|[-_.\s]`)
)

// A field is a setting that ashlar uses. Its value is the usual name, without namePadding.
type field string

const (
	fieldID     field = "accesskeyid"
	fieldSecret field = "secretaccesskey"
	fieldToken  field = "sessiontoken"
	// The other fields describe the server. The first of each pair takes precedence, as in the AWS tools.
	fieldS3Endpoint    field = "endpointurls3"
	fieldEndpoint      field = "endpointurl"
	fieldRegion        field = "region"
	fieldDefaultRegion field = "defaultregion"
	// fieldHTTPS and fieldLocation are s3cmd's scheme and region.
	fieldHTTPS    field = "usehttps"
	fieldLocation field = "bucketlocation"
	// fieldServices names the section of an AWS configuration that has the endpoints of a profile.
	fieldServices field = "services"
	// fieldUnknownEndpoint looks like the address of the server, but no known tool uses its name.
	fieldUnknownEndpoint field = "url"
)

// otherNames has the names that rclone, s3cmd and the AWS tools also use.
var otherNames = map[field]field{
	"accesskey": fieldID, "secretkey": fieldSecret, "securitytoken": fieldToken, "accesstoken": fieldToken,
	"endpoint": fieldEndpoint, "hostbase": fieldEndpoint,
}

// profiles has the first two distinct values of each field of each profile. Values outside a profile are under "".
type profiles map[string]map[field][]string

func (p profiles) add(profile, name, value string) {
	f := field(namePadding.ReplaceAllString(strings.ToLower(name), ""))
	f = cmp.Or(otherNames[f], f)
	value = strings.TrimSpace(value)
	if value == "" {
		return
	}
	if isUnknownEndpoint(f, value) {
		f = fieldUnknownEndpoint
	}

	if p[profile] == nil {
		p[profile] = map[field][]string{}
	}
	if values := p[profile][f]; len(values) < 2 && !slices.Contains(values, value) {
		p[profile][f] = append(values, value)
	}
}

// addCSV adds the rows below the header of a table.
func (p profiles) addCSV(text string, separator rune) error {
	table := csv.NewReader(strings.NewReader(text))
	table.Comma = separator
	table.Comment = '#'
	table.FieldsPerRecord = -1
	table.TrimLeadingSpace = separator != '\t'
	rows, err := table.ReadAll()
	if err != nil {
		return err // it has the line, and quotes nothing
	}

	var header []string
	for _, row := range rows {
		isNote := len(strings.Fields(strings.Join(row[1:], " "))) == 0
		if csvHeader.MatchString(strings.Join(row, ",")) {
			header = row
		} else if !isNote {
			for i := range min(len(header), len(row)) {
				p.add("", header[i], row[i])
			}
		}
	}
	return nil
}

// addINI adds the sections of a text. A list of variables is a text without sections.
func (p profiles) addINI(text string) error {
	lines := strings.Split(text, "\n")
	if i := slices.IndexFunc(lines, shellSyntax.MatchString); i >= 0 {
		return fmt.Errorf("line %d has a semicolon or a second variable: write one NAME=VALUE in each line", i+1)
	}
	if i := slices.IndexFunc(lines, rawValue.MatchString); i >= 0 {
		return fmt.Errorf("the value in line %d starts with a backtick or three quotation marks: write the value itself, in single quotes", i+1)
	}

	file, err := ini.LoadSources(ini.LoadOptions{
		AllowShadows: true, AllowDuplicateShadowValues: true,
		SkipUnrecognizableLines: true, SpaceBeforeInlineComment: true, IgnoreContinuation: true,
	}, []byte(strings.Join(withoutOtherServices(lines), "\n")))
	if err != nil { // it quotes a line
		return errors.New("the file is not a list of NAME=VALUE and [PROFILE]: a bracket or a quotation mark is not closed")
	}

	for _, section := range file.Sections() {
		profile := strings.TrimPrefix(strings.Join(strings.Fields(section.Name()), " "), "profile ")
		if profile == ini.DefaultSection {
			profile = ""
		}
		for _, key := range section.Keys() {
			for _, value := range key.ValueWithShadows() {
				p.add(profile, key.Name(), value)
			}
		}
	}
	return nil
}

func (p profiles) hasCredentials(name string) bool {
	return len(p[name][fieldID])+len(p[name][fieldSecret])+len(p[name][fieldToken]) > 0
}

func (p profiles) choose(profile string) (Credentials, error) {
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(p)), func(name string) bool { return !p.hasCredentials(name) })
	if len(names) == 0 {
		return Credentials{}, errors.New("the file has no credentials; it needs the lines AWS_ACCESS_KEY_ID=KEY and AWS_SECRET_ACCESS_KEY=SECRET")
	}
	var values map[field][]string
	if name := cmp.Or(profile, "default"); slices.Contains(names, name) {
		values = p[name]
	} else if profile == "" && len(names) == 1 {
		values = p[names[0]]
	}
	switch {
	case values == nil && len(names) == 1 && names[0] == "":
		return Credentials{}, fmt.Errorf("the file has no profiles, so %q cannot be selected", profile)
	case values == nil:
		return Credentials{}, fmt.Errorf("the file has no credentials for the profile %q; its profiles are %.500s", cmp.Or(profile, "default"), format.Few(names, 10))
	case len(values[fieldToken]) > 0:
		return Credentials{}, errors.New("the file has temporary credentials with a session token, which expire; use a permanent access key")
	case len(values[fieldID]) == 0:
		return Credentials{}, errors.New("the file has a secret, but no access key (AWS_ACCESS_KEY_ID)")
	case len(values[fieldSecret]) == 0:
		return Credentials{}, errors.New("the file has an access key, but no secret (AWS_SECRET_ACCESS_KEY)")
	case len(values[fieldID]) > 1 || len(values[fieldSecret]) > 1:
		return Credentials{}, errors.New("the file has several access keys or secrets; keep only one of each")
	case strayText().MatchString(values[fieldID][0]) || strings.Contains(values[fieldID][0], " "):
		return Credentials{}, errors.New("the access key in the file contains a space, a quote or a control character")
	case strayText().MatchString(values[fieldSecret][0]):
		return Credentials{}, errors.New("the secret in the file has a stray quote, a comment or a control character: remove it")
	case strings.HasPrefix(values[fieldSecret][0], "${") || strings.HasPrefix(values[fieldSecret][0], "$("):
		return Credentials{}, errors.New("the secret in the file is a shell variable or command; write its value there")
	}
	c := Credentials{AccessKeyID: values[fieldID][0], AccessKeySecret: values[fieldSecret][0], Region: p.region(values)}
	c.Endpoint, c.EndpointErr = p.endpoint(values)
	return c, nil
}
