package bucket

import (
	"cmp"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode"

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
//   - the CSV or JSON file from the AWS or MinIO console, or from "aws iam create-access-key"
//   - one line KEY:SECRET
//
// An empty profile selects the only one, or else "default". Errors quote no value from the file.
func ParseCredentials(data []byte, profile string) (Credentials, error) {
	text := strings.TrimSpace(strings.ReplaceAll(string(format.ToUTF8(data)), "\r", "\n"))
	found := profiles{}
	if strings.HasPrefix(text, "{") || json.Valid([]byte(text)) {
		var v any
		if json.Unmarshal([]byte(text), &v) != nil {
			return Credentials{}, errors.New("the file is not valid JSON")
		}
		found.addJSON("", v)
		return found.choose(profile)
	}
	var lines []string
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if line != "" && line[0] != '#' && line[0] != ';' {
			lines = append(lines, line)
		}
	}
	if !found.addCSV(lines) {
		found.addAssignments(lines)
	}
	if len(found) == 0 && len(lines) == 1 {
		if id, secret, ok := strings.Cut(unquote(lines[0]), ":"); ok && !strings.HasPrefix(secret, "//") {
			found.add("", fieldID, id)
			found.add("", fieldSecret, secret)
		}
	}
	return found.choose(profile)
}

type field int

const (
	fieldOther field = iota
	fieldID
	fieldSecret
	fieldToken
	// The other fields describe the server. The first of each pair takes precedence, as in the AWS tools.
	fieldS3Endpoint
	fieldEndpoint
	fieldRegion
	fieldDefaultRegion
	fieldHTTPS
	// fieldLocation is s3cmd's name for the region.
	fieldLocation
	// fieldServices names the section of an AWS configuration that has the endpoints of a profile.
	fieldServices
	// fieldUnknownEndpoint looks like the address of the server, but no known tool uses its name.
	fieldUnknownEndpoint
)

// fieldOf recognizes the names that tools use, in any case and with any punctuation.
func fieldOf(name string) field {
	name = strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			return unicode.ToLower(r)
		}
		return -1
	}, name)
	for _, prefix := range []string{"export", "set", "aws", "minio", "s3"} {
		name = strings.TrimPrefix(name, prefix)
	}
	switch name {
	case "accesskeyid", "accesskey", "rootuser":
		return fieldID
	case "secretaccesskey", "secretkey", "accesskeysecret", "rootpassword":
		return fieldSecret
	case "sessiontoken", "securitytoken":
		return fieldToken
	case "endpointurls3":
		return fieldS3Endpoint
	case "endpointurl", "endpoint", "endpoints", "hostbase":
		return fieldEndpoint
	case "region", "regionname":
		return fieldRegion
	case "defaultregion":
		return fieldDefaultRegion
	case "usehttps":
		return fieldHTTPS
	case "bucketlocation":
		return fieldLocation
	case "services":
		return fieldServices
	case "websiteendpoint", "stsendpoint": // of s3cmd and rclone, for other purposes
		return fieldOther
	case "url", "host", "hostname", "server", "serverurl":
		return fieldUnknownEndpoint
	}
	if strings.HasSuffix(name, "endpoint") || strings.HasSuffix(name, "endpointurl") {
		return fieldUnknownEndpoint
	}
	return fieldOther
}

// profiles has the distinct values of each field of each profile. Values outside a profile are under "".
type profiles map[string]map[field][]string

func (p profiles) add(profile string, f field, value string) {
	value = strings.TrimSpace(value)
	isSwitch := f == fieldUnknownEndpoint && (isFalse(value) || strings.EqualFold(value, "true")) // such as use_fips_endpoint
	if f == fieldOther || value == "" || isSwitch {
		return
	}
	if p[profile] == nil {
		p[profile] = map[field][]string{}
	}
	if values := p[profile][f]; len(values) < 2 && !slices.Contains(values, value) {
		p[profile][f] = append(values, value)
	}
}

// addJSON treats each object as a profile, named by its key.
func (p profiles) addJSON(name string, v any) {
	switch v := v.(type) {
	case []any:
		for _, element := range v {
			p.addJSON(name, element)
		}
	case map[string]any:
		for key, value := range v {
			switch s, ok := value.(string); {
			case !ok:
				p.addJSON(key, value)
			case key == "url": // MinIO
				p.add(name, fieldEndpoint, s)
			default:
				p.add(name, fieldOf(key), s)
			}
		}
	}
}

// addCSV reports whether the lines have a header with both columns.
func (p profiles) addCSV(lines []string) bool {
	for _, comma := range ",;\t|" {
		var header []field
		for _, line := range lines {
			r := csv.NewReader(strings.NewReader(line))
			r.Comma = comma
			r.LazyQuotes = true
			row, err := r.Read()
			if err != nil {
				continue
			}
			fields := make([]field, len(row))
			for i, cell := range row {
				fields[i] = fieldOf(cell)
			}
			if slices.Contains(fields, fieldID) && slices.Contains(fields, fieldSecret) {
				header = fields
				continue
			}
			// A row without a secret is a note.
			if i := slices.Index(header, fieldSecret); i >= 0 && i < len(row) && strings.TrimSpace(row[i]) != "" {
				for i := range min(len(header), len(row)) {
					p.add("", header[i], unquote(row[i]))
				}
			}
		}
		if header != nil {
			return true
		}
	}
	return false
}

func (p profiles) addAssignments(lines []string) {
	profile := ""
	// In a section [services NAME], a line "SERVICE =" starts the settings of a service.
	otherService := false
	for _, line := range lines {
		if section, _, ok := strings.Cut(line, "]"); ok && line[0] == '[' {
			profile = strings.TrimSpace(strings.TrimPrefix(section[1:], "profile "))
			if words := strings.Fields(profile); len(words) > 1 && words[0] == "services" {
				profile = servicesSection + unquote(strings.TrimPrefix(profile, "services"))
			}
			otherService = false
			continue
		}
		line, _, _ = strings.Cut(line, " # ")
		service, value, ok := strings.Cut(line, "=")
		if ok && strings.HasPrefix(profile, servicesSection) && unquote(value) == "" {
			otherService = !strings.EqualFold(strings.TrimSpace(service), "s3")
		}
		if otherService {
			continue
		}
		for assignment := range strings.Lines(nextAssignment.ReplaceAllString(powerShell.ReplaceAllString(line, ""), "\n$1")) {
			if i := strings.IndexAny(assignment, "=:"); i >= 0 {
				p.add(profile, fieldOf(assignment[:i]), unquote(strings.TrimSuffix(assignment[i+1:], ";")))
			}
		}
	}
}

var (
	powerShell = regexp.MustCompile(`(?i)^\$env:`)
	// nextAssignment finds a further variable on the same line of a shell script.
	nextAssignment = regexp.MustCompile(`;?\s+(?:export\s+)?((?:AWS|S3)_\w+=)`)
)

// unquote removes quotes and a trailing comment.
func unquote(s string) string {
	s = strings.TrimSpace(s)
	for _, quotes := range [][2]string{{`"`, `"`}, {"'", "'"}, {"“", "”"}, {"‘", "’"}} {
		if rest, ok := strings.CutPrefix(s, quotes[0]); ok {
			if value, _, ok := strings.Cut(rest, quotes[1]); ok {
				return value
			}
		}
	}
	for _, comment := range []string{" #", "\t#", " ;", "\t;"} {
		s, _, _ = strings.Cut(s, comment)
	}
	return s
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
		return Credentials{}, fmt.Errorf("the file has no credentials for the profile %q; its profiles are %s", cmp.Or(profile, "default"), strings.Join(names, ", "))
	case len(values[fieldToken]) > 0:
		return Credentials{}, errors.New("the file has temporary credentials with a session token, which expire; use a permanent access key")
	case len(values[fieldID]) == 0:
		return Credentials{}, errors.New("the file has a secret, but no access key (AWS_ACCESS_KEY_ID)")
	case len(values[fieldSecret]) == 0:
		return Credentials{}, errors.New("the file has an access key, but no secret (AWS_SECRET_ACCESS_KEY)")
	case len(values[fieldID]) > 1 || len(values[fieldSecret]) > 1:
		return Credentials{}, errors.New("the file has several access keys or secrets; keep only one of each")
	case strings.ContainsFunc(values[fieldID][0], func(r rune) bool { return r <= ' ' || r == '"' }):
		return Credentials{}, errors.New("the access key in the file contains a space, a quote or a control character")
	case strings.HasPrefix(values[fieldSecret][0], "${") || strings.HasPrefix(values[fieldSecret][0], "$("):
		return Credentials{}, errors.New("the secret in the file is a shell variable or command; write its value there")
	}
	c := Credentials{AccessKeyID: values[fieldID][0], AccessKeySecret: values[fieldSecret][0], Region: p.region(values)}
	c.Endpoint, c.EndpointErr = p.endpoint(values)
	return c, nil
}
